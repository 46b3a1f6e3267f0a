package workload

import (
	"cmp"
	"context"
	"crypto/sha1"
	"fmt"
	"math/rand/v2"
	"strconv"

	"github.com/ostraka-db/ostraka/bench/history"
	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/proto/resp"
)

const (
	swapScript = `if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[1], ARGV[2])
return 1`
	// transferScript reads and then writes, so it is right only if it is atomic.
	transferScript = `local function add(key, amount)
  local balance = tonumber(redis.call('GET', key) or 0) + amount
  redis.call('SET', key, balance)
  return balance
end
return {add(KEYS[1], -tonumber(ARGV[1])), add(KEYS[2], tonumber(ARGV[1]))}`
)

// redisStep does one step of a random workload through a Redis port.
func (l *Load) redisStep(r *redisClient, id, n int, random *rand.Rand) {
	unique := fmt.Sprintf("%d.%d", id, n)
	switch random.IntN(10) {
	case 0, 1, 2:
		l.redisRegister(r, id, unique, random)
	case 3:
		l.redisCount(r, random.IntN(countersMax))
	case 4, 5:
		l.redisTransact(r, id, random)
	case 6, 7:
		l.collections.queues[random.IntN(len(l.collections.queues))].step(l, r, unique, random)
	default:
		l.collections.stream.step(l, r, strconv.Itoa(id), unique, random)
	}
}

// callRedis runs one command as an operation.
func (l *Load) callRedis(r *redisClient, args ...string) (reply resp.Value, how outcome) {
	how = l.call(func(ctx context.Context) (err error) {
		reply, err = r.do(ctx, args...)
		return err
	})
	return reply, how
}

// eval runs a script as client libraries do: by its hash, and by its text if the hash is unknown.
func (r *redisClient) eval(ctx context.Context, script string, args ...string) (resp.Value, error) {
	reply, err := r.do(ctx, append([]string{"EVALSHA", fmt.Sprintf("%x", sha1.Sum([]byte(script)))}, args...)...)
	if code, _ := errorCode(err); code == "NOSCRIPT" {
		return r.do(ctx, append([]string{"EVAL", script}, args...)...)
	}
	return reply, err
}

func (l *Load) redisCount(r *redisClient, i int) {
	reply, how := l.callRedis(r, "INCR", string(counterKey(i)))
	l.counters[i].note(how, reply.Int, l.reporter(fmt.Sprint("counter ", i)))
}

// reporter returns l.report for violations that concern one subject.
func (l *Load) reporter(subject string) func(string, ...any) {
	return func(format string, args ...any) { l.report("%s: %s", subject, fmt.Sprintf(format, args...)) }
}

// redisRegister does one random operation on a register that native clients use too.
func (l *Load) redisRegister(r *redisClient, id int, value string, random *rand.Rand) {
	p := l.periods.enter()
	defer l.periods.leave(p)
	kinds := []history.Kind{history.Read, history.Read, history.Read, history.Write, history.Write, history.Delete,
		history.CompareAndSet, history.Append}
	in := history.Input{Kind: kinds[random.IntN(len(kinds))], Key: p.randomRegister(random), Value: value}
	in.Old = p.lastOf(in.Key)
	var out history.Output
	call := p.recorder.Now()
	how := l.call(func(ctx context.Context) (err error) {
		out, err = r.doRegister(ctx, in)
		return err
	})
	switch {
	case how == notDone:
		return
	case how == unknown:
		out = history.Output{Unknown: true}
	case in.Kind == history.Write:
		p.wrote(in.Key, value)
	}
	p.recorder.Add(id, call, in, out)
}

func (r *redisClient) doRegister(ctx context.Context, in history.Input) (history.Output, error) {
	switch in.Kind {
	case history.Read:
		reply, err := r.do(ctx, "GET", in.Key)
		return history.Output{Found: !reply.IsNull(), Value: string(reply.Bytes)}, ofRead(err)
	case history.Delete:
		reply, err := r.do(ctx, "DEL", in.Key)
		return history.Output{Found: reply.Int == 1}, err
	case history.CompareAndSet:
		reply, err := r.eval(ctx, swapScript, "1", in.Key, in.Old, in.Value)
		return history.Output{Swapped: reply.Int == 1}, err
	case history.Append:
		reply, err := r.do(ctx, "APPEND", in.Key, in.Value)
		return history.Output{Length: int(reply.Int)}, err
	}
	_, err := r.do(ctx, "SET", in.Key, in.Value)
	return history.Output{}, err
}

// redisTransact looks at the bank that native clients use too, or transfers money in one of three ways.
func (l *Load) redisTransact(r *redisClient, id int, random *rand.Rand) {
	p := l.periods.enter()
	defer l.periods.leave(p)
	step := p.randomBankStep(random)
	if step.Kind == history.Look {
		l.recordBatch(p, id, step, func(ctx context.Context) (history.BankSeen, error) {
			return r.look(ctx, step.Bank)
		})
		return
	}
	step.Kind = history.Transfer
	from, to := string(accountKey(step.Bank, step.From)), string(accountKey(step.Bank, step.To))
	amount, way := strconv.FormatInt(step.Amount, 10), random.IntN(3)
	l.recordBatch(p, id, step, func(ctx context.Context) (seen history.BankSeen, err error) {
		var reply resp.Value
		switch way {
		case 0:
			return r.transferWatched(ctx, from, to, step.Amount)
		case 1:
			reply, err = r.multi(ctx, []string{"DECRBY", from, amount}, []string{"INCRBY", to, amount})
		default:
			reply, err = r.eval(ctx, transferScript, "2", from, to, amount)
		}
		if err == nil {
			err = scanIntegers(reply, &seen.From, &seen.To)
		}
		return seen, err
	})
}

// transferWatched writes balances that it has computed from a read, which is right only if WATCH misses no change.
func (r *redisClient) transferWatched(ctx context.Context, from, to string, amount int64) (history.BankSeen, error) {
	var seen history.BankSeen
	reply, err := r.exchange(ctx, func(c *redisConn) (resp.Value, error) {
		balances, err := c.send([]string{"WATCH", from, to}, []string{"MGET", from, to})
		if err == nil {
			err = scanIntegers(balances, &seen.From, &seen.To)
		}
		if code, _ := errorCode(err); code == "MOVED" {
			// The connection stays open, and WATCH may have succeeded: it would abort a later transaction.
			_, failed := c.send([]string{"UNWATCH"})
			err = cmp.Or(failed, err)
		}
		if err != nil {
			return balances, ofRead(err)
		}
		seen.From, seen.To = seen.From-amount, seen.To+amount
		return c.multi([]string{"SET", from, fmt.Sprint(seen.From)}, []string{"SET", to, fmt.Sprint(seen.To)})
	})
	if err == nil && reply.IsNull() {
		err = errWatchedKeyChanged
	}
	return seen, err
}

var errWatchedKeyChanged = fmt.Errorf("%w: a watched key has changed", client.ErrUnavailable)

func (r *redisClient) look(ctx context.Context, bank string) (seen history.BankSeen, err error) {
	args, into := []string{"MGET", string(registerKey(bank))}, []*int64{&seen.All.Register}
	for i := range history.BankAccounts {
		args, into = append(args, string(accountKey(bank, i))), append(into, &seen.All.Accounts[i])
	}
	reply, err := r.do(ctx, args...)
	if err == nil {
		err = scanIntegers(reply, into...)
	}
	return seen, ofRead(err)
}

// scanIntegers reads an array of integers, decimal strings and nulls, which count as 0.
func scanIntegers(reply resp.Value, into ...*int64) (err error) {
	if len(reply.Elements) != len(into) {
		return fmt.Errorf("got %s, want %d numbers", reply, len(into))
	}
	for i, v := range reply.Elements {
		if *into[i] = v.Int; v.Kind == resp.KindBulk && err == nil {
			*into[i], err = strconv.ParseInt(string(v.Bytes), 10, 64)
		}
	}
	return err
}
