package coord

import (
	"flag"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// A script is a series of steps. Each has a kind, a length byte and a payload. The low bits of the kind are an index
// into scriptOps, or one of the actions below. Its high bits are options.
const (
	stepWait      = 29 // the clock advances by a second for each byte of the payload
	stepPublish   = 30
	stepReconnect = 31
	stepMask      = 31

	stepOtherClient = 1 << 6
	stepPipelined   = 1 << 7 // the next step does not wait for a commit

	maxSteps = 64
)

// scriptOps are the operations that the coordinator and its delivery loops serve. Saved inputs depend on their order.
var scriptOps = []protocol.Op{
	protocol.OpDeclare, protocol.OpSub, protocol.OpAck, protocol.OpNack, protocol.OpPull, protocol.OpHeartbeat,
	protocol.OpControlAck, protocol.OpCredit, protocol.OpAckRanges, protocol.OpPrefetched, protocol.OpFetch,
	protocol.OpQuery, protocol.OpTxPrepare, protocol.OpTxEnd, protocol.OpTxListen, protocol.OpTxList,
	protocol.OpDefinition, protocol.OpRoute, protocol.OpSetRoute, protocol.OpTrace, protocol.OpSettle,
	protocol.OpPubOnce, protocol.OpCancel, protocol.OpDelayed, protocol.OpCancelled,
}

func allSeedScripts() []seedScript { return slices.Concat(seedScripts(), jobSeeds()) }

func stepsOf(script []byte) (steps [][]byte) {
	for len(script) >= 2 && len(steps) < maxSteps {
		end := min(2+int(script[1]), len(script))
		steps, script = append(steps, script[:end]), script[end:]
	}
	return steps
}

// scriptRunner runs scripts against a coordinator with the real delivery. Topic t starts with three messages.
type scriptRunner struct {
	*bench
	clients [2]*stubClient
	sent    []sentRequest
}

type sentRequest struct {
	client *stubClient
	req    uint64
	op     protocol.Op
}

func newScriptRunner(t *testing.T, newestLevel bool) *scriptRunner {
	r := &scriptRunner{bench: &bench{}}
	r.bench = newBench(t, func(o *Options) {
		o.Logger = slog.New(slog.DiscardHandler)
		o.WallMs = func() uint64 { return 1 + uint64(r.now.Milliseconds()) }
		o.ClusterID = func() [16]byte { return [16]byte{1} }
	})
	r.anyStore.Store = &memoryStore{b: r.bench}
	if newestLevel {
		r.enableFeatures()
	}
	r.deliver()
	r.clients = [2]*stubClient{r.client(), r.client()}
	r.want("topic", r.do(r.clients[0], declare("t", 1, 0)), "OK")
	r.publish(1, 3)
	return r
}

// run fails the test unless every request gets a response or loses its connection, and nothing is left behind.
func (r *scriptRunner) run(script []byte) {
	for _, step := range stepsOf(script) {
		r.step(step[0], step[2:])
	}
	r.wait(6) // longer than any PULL or FETCH may wait
	for _, s := range r.sent {
		open := s.client.shut == 0 && slices.Contains(r.clients[:], s.client)
		if _, answered := s.client.answers[s.req]; open && !answered {
			r.t.Fatalf("request %d (%v) of client %d has no response", s.req, s.op, s.client.id)
		}
	}
	for _, c := range r.clients {
		r.closeClient(c)
	}
	r.advance(time.Minute)
	for _, s := range r.sent {
		if n := s.client.pulls.Load(); n != 0 {
			r.t.Fatalf("%d PULLs wait for client %d, which is gone", n, s.client.id)
		}
	}
	r.c.End()
	r.pool.Retire()
	if r.pool.InUse() != 0 {
		r.t.Fatalf("%d bytes of buffers were never released", r.pool.InUse())
	}
}

func (r *scriptRunner) step(kind byte, payload []byte) {
	slot := kind / stepOtherClient % 2
	switch c, action := r.clients[slot], kind&stepMask; {
	case action == stepWait:
		r.wait(len(payload))
	case action == stepPublish:
		r.commit()
		if r.c.meta.Topic(1) != nil {
			r.publish(1, 1)
		}
	case action == stepReconnect || c.shut != 0:
		r.c.Closed(c)
		r.clients[slot] = r.client()
	default:
		op := scriptOps[int(action)%len(scriptOps)]
		r.c.Submit(c.request(op, payload))
		r.sent = append(r.sent, sentRequest{c, c.next, op})
	}
	r.c.runTurn()
	if kind&stepPipelined == 0 {
		r.settle()
	}
}

// settle does all the work that needs no time to pass.
func (r *scriptRunner) settle() {
	for range 10_000 {
		r.commit()
		if !r.c.Queued() {
			return
		}
		r.c.runTurn()
	}
	r.t.Fatal("the coordinator never becomes idle")
}

func (r *scriptRunner) wait(seconds int) {
	for range seconds {
		r.settle()
		r.advance(time.Second)
	}
	r.settle()
}

func FuzzRequests(f *testing.F) {
	for _, seed := range allSeedScripts() {
		f.Add(seed.script, false)
		f.Add(seed.script, true)
	}
	f.Fuzz(func(t *testing.T, script []byte, newestLevel bool) { newScriptRunner(t, newestLevel).run(script) })
}

// A seed whose requests are refused would keep the fuzzer from the code behind the validation.
func TestSeedScripts_SucceedWithEveryOperation(t *testing.T) {
	used := map[protocol.Op]bool{}
	for _, seed := range allSeedScripts() {
		r := newScriptRunner(t, true)
		r.run(seed.script)
		for i, s := range r.sent {
			used[s.op] = true
			if got := s.client.answers[s.req]; !strings.HasPrefix(got, "OK") {
				t.Errorf("%s: request %d (%v): %q", seed.name, i+1, s.op, got)
			}
		}
	}
	for i := range 256 {
		op := protocol.Op(i)
		owner := port.OwnerOf(op)
		if (owner == port.OwnerLoop || owner == port.OwnerPausedLoop || slices.Contains(scriptOps, op)) && !used[op] {
			t.Errorf("no seed script sends %v", op)
		}
	}
}

var interleavings = flag.Uint64("interleavings", 2000, "the number of interleaved request scripts to run")

// Mutating bytes seldom reorders whole requests, so this test does that.
func TestSeedScripts_GetResponsesWhenInterleaved(t *testing.T) {
	seeds := allSeedScripts()
	var n uint64
	defer func() { t.Logf("stopped at interleaving %d", n) }()
	for ; n < *interleavings && !t.Failed(); n++ {
		newScriptRunner(t, n%8 != 0).run(interleave(rand.New(rand.NewPCG(n, 0)), seeds))
	}
}

// interleave merges a few seeds, and pipelines some of their steps.
func interleave(rng *rand.Rand, seeds []seedScript) (script []byte) {
	var sources [][][]byte
	for range 2 + rng.IntN(5) {
		sources = append(sources, stepsOf(seeds[rng.IntN(len(seeds))].script))
	}
	pipelined := rng.Float64()
	for i := 0; len(sources) > 0; {
		if i >= len(sources) || rng.IntN(2) == 0 {
			i = rng.IntN(len(sources))
		}
		step := sources[i][0]
		if rng.Float64() < pipelined {
			step = withOptions(stepPipelined, step)
		}
		script = append(script, step...)
		if sources[i] = sources[i][1:]; len(sources[i]) == 0 {
			sources = slices.Delete(sources, i, i+1)
		}
	}
	return script
}
