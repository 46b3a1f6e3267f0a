// Command single is short for `go run ./bench/measure single`.
package main

import "github.com/ostraka-db/ostraka/bench/internal/measure"

func main() { measure.Main("single") }
