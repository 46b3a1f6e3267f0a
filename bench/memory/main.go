// Command memory is short for `go run ./bench/measure memory`.
package main

import "github.com/ostraka-db/ostraka/bench/internal/measure"

func main() { measure.Main("memory") }
