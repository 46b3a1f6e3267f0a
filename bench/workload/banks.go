package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"

	"github.com/ostraka-db/ostraka/bench/history"
	"github.com/ostraka-db/ostraka/client"
)

// bankOpenMax is how many batches of unknown outcome a bank may have before another takes its place: the checker has to try each of them done
// and not done, at any later moment, and a whole bank is one object.
const bankOpenMax = 4

// bank names the piece's current bank.
func (p *period) bank() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return fmt.Sprintf("{bank-%d-%d}", p.number, p.openBatches/bankOpenMax)
}

func accountKey(bank string, i int) []byte { return fmt.Append(nil, bank, "account-", i) }

func registerKey(bank string) []byte { return []byte(bank + "register") }

// transact does a batch on the current period's bank: a transfer, a swap, a look, or a transfer that fails half way.
func (l *Load) transact(c *client.Client, id, _ int, random *rand.Rand) {
	p := l.periods.enter()
	defer l.periods.leave(p)
	step := p.randomBankStep(random)
	if random.IntN(10) == 0 {
		l.failHalfWay(c, step)
		return
	}
	step.Old, _ = strconv.ParseInt(p.lastOf(step.Bank), 10, 64) // of the register; none yet: 0
	l.recordBatch(p, id, step, func(ctx context.Context) (history.BankSeen, error) { return doBatch(ctx, c, step) })
}

func (p *period) randomBankStep(random *rand.Rand) history.BankStep {
	step := history.BankStep{Bank: p.bank(), Kind: history.BankKind(random.IntN(3)),
		From: random.IntN(history.BankAccounts), Amount: 1 + random.Int64N(100)}
	step.To = (step.From + 1 + random.IntN(history.BankAccounts-1)) % history.BankAccounts
	return step
}

// recordBatch runs do, which carries out step, and adds it to the period's history.
func (l *Load) recordBatch(p *period, id int, step history.BankStep,
	do func(context.Context) (history.BankSeen, error)) {
	var seen history.BankSeen
	call := p.recorder.Now()
	switch l.call(func(ctx context.Context) (err error) {
		seen, err = do(ctx)
		return err
	}) {
	case acknowledged:
	case unknown:
		if step.Kind == history.Look {
			return
		}
		seen = history.BankSeen{Unknown: true}
		p.mu.Lock()
		p.openBatches++
		p.mu.Unlock()
	case notDone:
		return
	}
	switch {
	case seen.Swapped:
		p.wrote(step.Bank, strconv.FormatInt(step.Old+1, 10))
	case step.Kind != history.Transfer && !seen.Unknown:
		p.wrote(step.Bank, strconv.FormatInt(seen.All.Register, 10))
	}
	p.recorder.AddBatch(id, call, step, seen)
}

// failHalfWay takes money from an account, and then does what can't be done. Nothing of it may be left: who looks later would see it.
func (l *Load) failHalfWay(c *client.Client, step history.BankStep) {
	l.call(func(ctx context.Context) error {
		_, err := c.Atomic(ctx, client.Batch{Then: []client.Op{client.Increment(accountKey(step.Bank, step.From), -step.Amount),
			client.CompareAndSet(registerKey(step.Bank), []byte("never there"), nil)}})
		if err == nil {
			l.report("a batch was applied although its second operation must fail")
		}
		return err
	})
}

func doBatch(ctx context.Context, c *client.Client, s history.BankStep) (seen history.BankSeen, err error) {
	register := registerKey(s.Bank)
	var batch client.Batch
	switch s.Kind {
	case history.Transfer:
		batch.Then = []client.Op{client.Increment(accountKey(s.Bank, s.From), -s.Amount), client.Increment(accountKey(s.Bank, s.To), s.Amount)}
	case history.Swap:
		batch.If = []client.Comparison{client.ValueIs(register, strconv.AppendInt(nil, s.Old, 10))}
		if s.Old == 0 {
			batch.If[0] = client.Absent(register)
		}
		batch.Then = []client.Op{client.Set(register, strconv.AppendInt(nil, s.Old+1, 10))}
		batch.Else = []client.Op{client.Get(register)}
	case history.Look:
		for i := range history.BankAccounts {
			batch.Then = append(batch.Then, client.Get(accountKey(s.Bank, i)))
		}
		batch.Then = append(batch.Then, client.Get(register))
	}
	r, err := c.Atomic(ctx, batch)
	if err != nil {
		return seen, err
	}
	number := func(r client.OpResult) int64 {
		if r.Value == nil {
			return 0
		}
		n, parseErr := strconv.ParseInt(string(r.Value.Value), 10, 64)
		err = errors.Join(err, parseErr)
		return n
	}
	switch {
	case s.Kind == history.Transfer:
		seen.From, seen.To = r.Results[0].Number, r.Results[1].Number
	case s.Kind == history.Look:
		for i := range history.BankAccounts {
			seen.All.Accounts[i] = number(r.Results[i])
		}
		seen.All.Register = number(r.Results[history.BankAccounts])
	case r.Met:
		seen.Swapped = true
	default:
		seen.All.Register = number(r.Results[0])
	}
	return seen, err
}
