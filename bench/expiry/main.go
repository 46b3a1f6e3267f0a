// Command expiry is short for `go run ./bench/measure expiry`.
package main

import "github.com/ostraka-db/ostraka/bench/internal/measure"

func main() { measure.Main("expiry") }
