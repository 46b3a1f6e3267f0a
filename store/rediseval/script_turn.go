package rediseval

import "github.com/ostraka-db/ostraka/proto/resp"

// A node with a memory limit has room for one script that allocates much, but each shard and each read may run one.
// So such scripts take turns. That changes when they run, and never what a logged one does.
//
// Nobody waits for the turn while holding a store's lock, which the script that has the turn may need.

// scriptTurn has a token while a large script runs. Like the heap, it is shared by the process.
var scriptTurn = make(chan struct{}, 1)

const errScriptBusy = resp.Error("TRYAGAIN another script is using the memory for scripts")

// limitMemory applies Request.ScriptMiB. endTurn must follow.
func (h *scriptHost) limitMemory() {
	if h.scriptMiB > 0 {
		h.budget.BytesMax, h.budget.OnLarge = int(h.scriptMiB)<<20, h.takeTurn
	}
}

func (h *scriptHost) takeTurn() {
	if h.query {
		h.leaveLock()
	}
	select {
	case scriptTurn <- struct{}{}:
	default:
		if h.query && h.view == nil {
			h.abort(errScriptBusy)
		}
		scriptTurn <- struct{}{}
	}
	h.hasTurn = true
}

func (h *scriptHost) endTurn() {
	if h.hasTurn {
		<-scriptTurn
	}
}
