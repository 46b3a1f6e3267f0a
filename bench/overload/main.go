// Command overload is short for `go run ./bench/measure overload`.
package main

import (
	"github.com/ostraka-db/ostraka/bench/internal/measure"
	"github.com/ostraka-db/ostraka/bench/internal/measure/overload"
)

func main() { measure.Main("overload") }

// Outcome is one stage in the output of -json.
type Outcome overload.Outcome

func (o *Outcome) String() string { return (*overload.Outcome)(o).String() }
