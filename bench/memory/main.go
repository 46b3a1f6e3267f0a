// Command memory is short for `go run ./bench/measure memory`.
package main

import "github.com/ostraka-db/ostraka/bench/internal/measure/memory"

func main() { memory.Main() }
