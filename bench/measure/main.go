// Command measure runs the benchmarks that start a cluster of their own. Without arguments it lists them.
//
//	make build
//	go run ./bench/measure sweep -shards 1,3
package main

import "github.com/ostraka-db/ostraka/bench/internal/measure"

func main() { measure.Main("") }
