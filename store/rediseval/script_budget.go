package rediseval

import (
	"bytes"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/store/rediseval/internal/script"
)

// A script's steps and the work of its commands come out of one budget, the transaction's workMax. The machine counts
// steps and the commands count work, so the two are converted whenever control passes from one to the other.
//
// Outside scripts, a command's work needs only to bound the largest command: the size of a request bounds the number
// of small ones. A script can repeat any command until the budget ends, so it pays surcharges that bring each up to its
// measured time, at about two units of work for a nanosecond. BenchmarkEndlessLoop measures that.
//
// Below scriptsLevel a script has StepsMax to itself, and its steps are added to the work when it ends.

const (
	// stepWork is the work of a step.
	stepWork = workMax / script.StepsMax
	// flatStepWork is that of a step of compiling, and of any step below scriptsLevel.
	flatStepWork = 24
)

// Surcharges that many commands share.
const (
	runSurcharge      = 12 << 10 // starting a script
	callSurcharge     = 768
	argumentSurcharge = 192
	prefixSurcharge   = 16       // comparing an argument with one prefix of the caller's rights
	replySurcharge    = 10       // a byte of a reply, which may be a part of a number
	dumpSurcharge     = 32       // a byte of a payload, which may be a whole member
	keySurcharge      = 1536     // the first use of a key
	writeSurcharge    = 768      // writing a key or an event, or half a new page, with its share of the commit
	pageSurcharge     = 1024     // searching a page
	visitSurcharge    = 192      // passing over an item of the store or of a stream
	memberSurcharge   = 512      // gathering or drawing a member
	compareSurcharge  = 32       // one comparison of a sort
	slowFloatWork     = 64 << 10 // see surchargeFloat
)

// surcharge is spend for a cost that counts only in a script.
func (r *run) surcharge(work int) {
	if r.metered {
		r.spend(work)
	}
}

// abortAtWorkMax aborts a transaction that has used up its budget.
func (r *run) abortAtWorkMax() {
	if r.metered {
		r.abort(script.ErrSteps)
	}
	r.abort(errTooMuchWork)
}

// compiledScripts are the different stored scripts that a program has used.
type compiledScripts struct {
	first  string // most programs have only one
	others map[string]bool
	bytes  int
}

// spendRecompile charges for compiling a stored script, if the program has used so many that they may have pushed each
// other out of the cache. Whether they have differs between replicas.
func (r *run) spendRecompile(s *script.Script, source []byte) {
	switch used := &r.compiled; {
	case r.level < scriptsLevel:
	case used.first == "":
		used.first, used.bytes = s.SHA, s.Bytes()
	case len(used.others) > 0 && used.bytes > script.CacheBytesMax/2:
		r.spend(script.CompileSteps(len(source)) * flatStepWork)
	case s.SHA != used.first && !used.others[s.SHA]:
		if used.others == nil {
			used.others = make(map[string]bool)
		}
		used.others[s.SHA], used.bytes = true, used.bytes+s.Bytes()
	}
}

// runMetered runs a script and charges for it. At a limit it aborts the transaction.
func (h *scriptHost) runMetered(s *script.Script, keys, args [][]byte) {
	h.metered = h.level >= scriptsLevel
	h.budget = script.Budget{Steps: script.StepsMax, Surcharges: h.metered}
	h.limitMemory()
	defer h.endTurn()
	h.surcharge(runSurcharge + argumentSurcharge*(len(keys)+len(args)))
	h.endCall()
	err := s.Run(h, &h.budget, keys, args, h.out)
	if h.metered {
		h.work += int64(h.granted-max(h.budget.Steps, -1)) * stepWork
	} else {
		h.work += int64(script.StepsMax-max(h.budget.Steps, 0)) * flatStepWork
	}
	if err != nil {
		h.abort(err)
	}
	h.spend(0)
	h.metered = false
}

// beginCall takes control from the script: it charges for the steps so far, and for a call.
func (h *scriptHost) beginCall(args [][]byte) {
	work := callSurcharge + argumentSurcharge*len(args)
	if h.rights != nil {
		work += prefixSurcharge * len(args) * (len(h.rights.Read) + len(h.rights.Write))
	}
	h.surcharge((h.granted - h.budget.Steps) * stepWork)
	h.surcharge(work)
}

// endCall gives the script what is left of the budget.
func (h *scriptHost) endCall() {
	if h.metered {
		h.budget.Steps = int((h.workMax - h.work) / stepWork)
	}
	h.granted = h.budget.Steps
}

// surchargeNumbers charges for the arguments that a command may parse as floats.
func (r *run) surchargeNumbers(command *redis.Command, args [][]byte) {
	if r.metered && (command.Group == "sorted-set" || command.Group == "geo" || command.Is(redis.Blocking)) {
		for _, arg := range args[1:] {
			r.surchargeFloat(arg)
		}
	}
}

// surchargeFloat charges for a decimal number that has many digits or a large exponent. strconv may need its slow
// algorithm for those.
func (r *run) surchargeFloat(text []byte) {
	if !r.metered || len(bytes.TrimLeft(text, "0123456789.eE+-( \t\n\v\f\r")) > 0 {
		return
	}
	e := bytes.IndexAny(text, "eE")
	if len(text) > 24 || e >= 0 && len(bytes.TrimLeft(text[e+1:], "+-")) > 2 {
		r.spend(slowFloatWork + 16*len(text))
	}
}
