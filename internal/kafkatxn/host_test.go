package kafkatxn

import (
	"cmp"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// rig is a Host whose work waits in a queue, so that a test can complete, refuse or lose each piece. Even partitions
// are in the first journal.
type rig struct {
	*testing.T
	m   *Machine
	now time.Duration
	// wallOffset moves the wall clock alone.
	wallOffset time.Duration
	nextID     int64
	queue      []func(refusal error)

	// These survive a failover.
	table, offsets map[string][]byte
	ranges         map[rangeKey]Range
	closed         map[rangeKey]bool // whether as committed
	writes         int
}

type rangeKey struct {
	Txn
	Partition Partition
}

const (
	timeout = time.Minute
	// pending is the result of a request that has not been answered.
	pending Code = -1
)

var errRefused error = protocol.CodeReadOnlyDegraded

func newRig(t *testing.T) *rig {
	r := &rig{
		T: t, wallOffset: 1000 * time.Hour, table: map[string][]byte{}, offsets: map[string][]byte{},
		ranges: map[rangeKey]Range{}, closed: map[rangeKey]bool{},
	}
	r.failover()
	return r
}

func (r *rig) Now() time.Duration           { return r.now }
func (r *rig) AgingMs(time.Duration) uint64 { return r.WallMs() }
func (r *rig) WallMs() uint64               { return uint64((r.now + r.wallOffset).Milliseconds()) }

func (r *rig) Write(w Write) {
	r.queue = append(r.queue, func(refusal error) {
		if refusal != nil {
			w.OnStored(refusal)
			return
		}
		r.writes++
		put(r.table, w.IDRows)
		put(r.offsets, w.Offsets)
		if w.EndedTxn != nil {
			r.closeRanges(*w.EndedTxn, func(p Partition) bool { return p.Partition%2 == 0 })
			r.CloseRanges(*w.EndedTxn, w.OnRangesClosed)
		}
		w.OnStored(nil)
	})
}

func put(table map[string][]byte, rows []Row) {
	for _, row := range rows {
		if table[row.Key] = row.Value; row.Value == nil {
			delete(table, row.Key)
		}
	}
}

// OpenRanges applies a refusal to the second journal only.
func (r *rig) OpenRanges(t Txn, startedMs uint64, partitions []Partition, done func([]Range, error)) {
	r.queue = append(r.queue, func(refusal error) {
		var open []Range
		var err error
		for _, p := range partitions {
			if refusal != nil && p.Partition%2 == 1 {
				err = refusal
				continue
			}
			key := rangeKey{t, p}
			if _, ok := r.closed[key]; ok {
				r.Fatalf("%+v is opened after it was closed", key)
			}
			r.ranges[key] = Range{t, p, startedMs, 100 + uint64(p.Partition)}
			open = append(open, r.ranges[key])
		}
		r.writes++
		done(open, err)
	})
}

func (r *rig) CloseRanges(o Outcome, done func()) {
	r.queue = append(r.queue, func(error) {
		r.closeRanges(o, func(Partition) bool { return true })
		done()
	})
}

func (r *rig) closeRanges(o Outcome, in func(Partition) bool) {
	for key := range r.ranges {
		if key.Txn == o.Txn && in(key.Partition) {
			delete(r.ranges, key)
			r.closed[key] = o.Commit
		}
	}
}

// step completes the oldest piece of work, or refuses it.
func (r *rig) step(refusal error) {
	work := r.queue[0]
	r.queue = r.queue[1:]
	work(refusal)
}

func (r *rig) settle() {
	for len(r.queue) > 0 {
		r.step(nil)
	}
}

// failover loses the queued work and starts a new machine.
func (r *rig) failover() {
	r.Helper()
	var rows []Row
	for _, id := range slices.Sorted(maps.Keys(r.table)) {
		rows = append(rows, Row{id, r.table[id]})
	}
	open := slices.SortedFunc(maps.Values(r.ranges), func(a, b Range) int {
		return cmp.Or(cmp.Compare(a.Txn.Producer, b.Txn.Producer), comparePartitions(a.Partition, b.Partition))
	})
	r.queue = nil
	var err error
	r.m, err = New(r, rows, open)
	if err != nil {
		r.Fatal(err)
	}
}

// advance moves the clock, and ticks if the machine has asked for it.
func (r *rig) advance(d time.Duration) (timedOut []string) {
	r.now += d
	if at, ok := r.m.Deadline(); ok && at <= r.now {
		return r.m.Tick()
	}
	return nil
}

// start makes a request and returns where its result will be.
func (r *rig) start(request func(done func(Code))) *Code {
	result := new(pending)
	request(func(code Code) {
		if *result != pending {
			r.Fatalf("a request was answered with %d, and then with %d", *result, code)
		}
		*result = code
	})
	return result
}

// expect makes a request and completes its work.
func (r *rig) expect(want Code, request func(done func(Code))) {
	r.Helper()
	got := r.start(request)
	r.settle()
	if *got != want {
		r.Fatalf("the result is %d, want %d", *got, want)
	}
}

// init is the request that gives c its next producer.
func (r *rig) init(c *Caller) func(func(Code)) {
	return func(done func(Code)) {
		r.nextID++
		r.m.Init(*c, timeout, r.nextID, func(p Producer, code Code) {
			if code == OK {
				c.Producer = p
			}
			done(code)
		})
	}
}

// producer starts a new instance.
func (r *rig) producer(id string) Caller {
	r.Helper()
	c := Caller{ID: id, Producer: NoProducer}
	r.expect(OK, r.init(&c))
	return c
}

func partitions(indexes ...uint16) (list []Partition) {
	for _, i := range indexes {
		list = append(list, Partition{Topic: 1, Partition: i, Incarnation: 7})
	}
	return list
}

func (r *rig) add(c Caller, indexes ...uint16) func(func(Code)) {
	return func(done func(Code)) { r.m.AddPartitions(c, partitions(indexes...), done) }
}

func (r *rig) addOffsets(c Caller) func(func(Code)) {
	return func(done func(Code)) { r.m.AddOffsets(c, done) }
}

func (r *rig) stage(c Caller, key, value string) func(func(Code)) {
	return func(done func(Code)) { r.m.Stage(c, []Row{{key, []byte(value)}}, done) }
}

func (r *rig) end(c Caller, commit bool) func(func(Code)) {
	return func(done func(Code)) { r.m.End(c, commit, nil, done) }
}

// endV2 is the request that ends the transaction of c and gives c its next producer.
func (r *rig) endV2(c *Caller, commit bool) func(func(Code)) {
	return func(done func(Code)) {
		r.nextID++
		r.m.EndV2(*c, commit, r.nextID, nil, func(p Producer, code Code) {
			if p != NoProducer {
				c.Producer = p
			}
			done(code)
		})
	}
}

// begin opens a transaction with a partition in each journal and an offset.
func (r *rig) begin(c Caller) {
	r.Helper()
	r.expect(OK, r.add(c, 0, 1))
	r.expect(OK, r.stage(c, "offset", "staged"))
}

// expectEnded checks the outcome of the only transaction so far, which came from begin.
func (r *rig) expectEnded(commit bool) {
	r.Helper()
	outcomes := slices.Collect(maps.Values(r.closed))
	if len(r.ranges) > 0 || !slices.Equal(outcomes, []bool{commit, commit}) {
		r.Fatalf("open ranges %v and closed ones %v, want two closed with commit=%v", r.ranges, r.closed, commit)
	}
	if _, moved := r.offsets["offset"]; moved != commit || len(r.m.Unstable("")) > 0 || r.m.stagedIndex.totalBytes != 0 {
		r.Fatalf("offsets %q, unstable %v, %d bytes staged", r.offsets, r.m.Unstable(""), r.m.stagedIndex.totalBytes)
	}
}

func (r *rig) expectState(id string, want State) {
	r.Helper()
	if d, _, ok := r.m.Describe(id); !ok || d.State != want {
		r.Fatalf("%s is %+v (found: %v), want %v", id, d, ok, want)
	}
}

// setEpoch rewrites an id's row and starts a new machine.
func (r *rig) setEpoch(c *Caller, epoch int16) {
	stored, _ := decodeRecord(r.table[c.ID])
	stored.producer.Epoch, c.Producer.Epoch = epoch, epoch
	r.table[c.ID] = stored.encode()
	r.failover()
}
