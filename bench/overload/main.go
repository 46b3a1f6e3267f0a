// Command overload is short for `go run ./bench/measure overload`.
package main

import "github.com/ostraka-db/ostraka/bench/internal/measure"

func main() { measure.Main("overload") }
