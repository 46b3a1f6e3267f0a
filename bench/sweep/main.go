// Command sweep is short for `go run ./bench/measure sweep`.
package main

import "github.com/ostraka-db/ostraka/bench/internal/measure"

func main() { measure.Main("sweep") }
