package split

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/shard/dedupsnap"
	"github.com/mortarmq/mortarmq/engine/shard/incarnation"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/image"
)

// The example broker has a topic of its users and both hidden topics.
const (
	ordersID, timersID, compactedID uint16 = 1, 2, 3
	ordersPartitions                uint16 = 7
	groupID                         uint16 = 6
	firstIncarnation                uint64 = 0
	parcelSequence                  uint64 = 50
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// encode joins fixed-size values, big-endian.
func encode(fields ...any) (b []byte) {
	for _, f := range fields {
		b, _ = binary.Append(b, binary.BigEndian, f)
	}
	return b
}

// example is the state that a broker would have if it had been created with count shards. It is written from the
// tables' formats and does not use their rules. Its hidden partitions repeat after origin, as clones do.
type example struct{ count, origin int }

func (e example) shardOf(topic, partition uint16) int { return int(topic+partition) % e.count }

func (e example) hiddenFirst(partition uint16) uint64 { return uint64(10 + int(partition)%e.origin) }

// orders returns a shard's partitions of the users' topic, not in the order of their keys.
func (e example) orders(shard int) []uint16 {
	return slices.DeleteFunc([]uint16{4, 1, 6, 0, 3, 5, 2}, func(p uint16) bool { return e.shardOf(ordersID, p) != shard })
}

func (e example) states(t *testing.T) []image.State {
	states := make([]image.State, e.count)
	for shard := range states {
		states[shard].Cursors = image.Snapshot{Position: uint64(100 + shard%e.origin), Data: e.ledger(t, shard)}
		windows := dedupsnap.Append(nil)
		for _, p := range e.orders(shard) {
			windows = dedupsnap.AppendWindow(windows, &dedupsnap.Window{
				Topic: ordersID, Partition: p, ProducerID: 7,
				Runs: []dedupsnap.Run{{ProducerSeq: 1, Sequence: 1, Count: 3}},
			})
		}
		reused := incarnation.Table{}.With(map[uint16]uint64{9: 5})
		states[shard].Producers = dedupsnap.TopicIDs{Incarnations: reused}.Wrap(windows)
	}
	states[0].Metadata.Data = e.metadata(t)
	return states
}

func (e example) metadata(t *testing.T) []byte {
	meta := metadata.NewState()
	apply := func(m metadata.Mutation) { check(t, meta.Apply(meta.MutationID()+1, 1, m)) }
	apply(&metadata.TopicCreated{Topic: ordersID, Name: "orders", Partitions: ordersPartitions})
	apply(&metadata.TopicCreated{Topic: timersID, Name: "$timers", Partitions: uint16(e.count)})
	apply(&metadata.TopicCreated{Topic: compactedID, Name: "$compacted", Partitions: uint16(e.count)})
	trimmed := &metadata.TopicTrimmed{Topic: compactedID}
	for p := range uint16(e.count) {
		trimmed.Parts = append(trimmed.Parts, metadata.TrimmedPart{Partition: p, First: e.hiddenFirst(p)})
	}
	apply(trimmed)
	return meta.AppendSnapshot(nil)
}

func (e example) ledger(t *testing.T, shard int) []byte {
	book, options := ledger.NewBook(nil, nil), ledger.DefaultOptions()
	var rows ledger.Changes
	for _, p := range e.orders(shard) {
		book.Open(ledger.Key{Group: groupID, Topic: ordersID, Partition: p}, &options, ledger.Sequence(p))
		putPartitionRows(&rows, p)
	}
	if shard == 0 {
		for _, table := range []ledger.TableID{3, 4, 8, 9, 14} {
			rows.Put(table, encode(ordersID, uint16(0), firstIncarnation), []byte("on shard 0"))
		}
	}
	for p := range uint16(e.count) {
		key, value := encode(compactedID, p, firstIncarnation), encode(e.hiddenFirst(p))
		if shard == 0 {
			rows.Put(14, key, value)
		}
		if shard == e.shardOf(compactedID, p) {
			rows.Put(15, key, value)
		}
	}
	e.putDeadLetterRows(&rows, shard)
	replayed := ledger.NewBook(nil, nil)
	for _, record := range [][]byte{book.AppendRecord(nil, 0), rows.Bytes()} {
		if len(record) > 0 {
			check(t, replayed.Apply(record, 0, new(ledger.Effects)))
		}
	}
	return replayed.AppendSnapshot(nil, 0, 0)
}

func transactionKey(p uint16) []byte {
	return encode([12]byte{1}, ordersID, firstIncarnation, p, []byte("checkout"))
}

func putPartitionRows(rows *ledger.Changes, p uint16) {
	value, sequence := encode(p), uint64(1)
	packed := ledger.NewPackedKey(ordersID, firstIncarnation, p, [16]byte{})
	rows.Put(1, transactionKey(p), value)
	rows.Put(2, transactionKey(p), value)
	rows.Put(5, encode(ordersID, p, firstIncarnation), value)
	rows.Put(6, encode(ordersID, p, sequence), value)
	rows.Put(7, encode(ordersID, p, sequence),
		encode(firstIncarnation, sequence, [3]uint32{1, 1, 1}, [3]uint64{}, parcelSequence))
	rows.Put(10, encode(groupID, ordersID, p, sequence), value)
	rows.Put(12, packed[:], bytes.Repeat(value[1:], ledger.DedupValueBytes))
	rows.Put(13, packed[:], bytes.Repeat(value[1:], ledger.CancelValueBytes))
	rows.Put(15, encode(ordersID, p, firstIncarnation), value)
	rows.Put(16, encode(groupID, ordersID, p, sequence), value)
}

// putDeadLetterRows has every shard in the middle of dead-lettering all its transactions. The original shard 0 has
// stored their dead letters, so it and its children have the receipts.
func (e example) putDeadLetterRows(rows *ledger.Changes, shard int) {
	putManifest := func(key []byte, source int) {
		var entries []byte
		for _, p := range e.orders(source) {
			entries = append(entries, encode(p, uint16(len(transactionKey(p))), transactionKey(p))...)
		}
		if entries != nil {
			rows.Put(11, key, encode(uint64(1000+source%e.origin), entries))
		}
	}
	putManifest([]byte("m"), shard)
	for source := 0; source < e.count && shard%e.origin == 0; source++ {
		putManifest([]byte{'r', byte(source)}, source)
	}
}

func TestRules_EveryTableHasExactlyOne(t *testing.T) {
	counts := map[ledger.TableID]int{}
	for _, rule := range tableRules() {
		counts[rule.Table]++
	}
	for id := ledger.TableID(1); id.Valid(); id++ {
		if counts[id] != 1 {
			t.Errorf("table %d has %d rules for a split: its owner must declare one", id, counts[id])
		}
	}
}

func TestSplit_EqualsABrokerCreatedWithThatCount(t *testing.T) {
	for _, counts := range [][]int{{1, 4}, {1, 2, 4}, {2, 4}, {3, 6, 12}, {1, 64}, {2, 2}} {
		states := example{counts[0], counts[0]}.states(t)
		for _, count := range counts[1:] {
			var err error
			states, err = States(states, count)
			check(t, err)
			for shard, want := range (example{count, counts[0]}).states(t) {
				if !reflect.DeepEqual(states[shard], want) {
					t.Fatalf("%v: shard %d of %d is\n%x, want\n%x", counts, shard, count, states[shard], want)
				}
			}
		}
	}
}

// mutantsOf returns wrong replacements for a rule.
func mutantsOf(rule ledger.SplitRule) map[string][]ledger.SplitRule {
	cloneAll := func(parent *ledger.Table, _ int, _ func(topic, partition uint16) int) (map[string][]byte, error) {
		return maps.Collect(parent.All()), nil
	}
	mutants := map[string][]ledger.SplitRule{
		"dropped": nil,
		"cloned":  {{Table: rule.Table, Kind: ledger.RewrittenByOwner, Rewrite: cloneAll}},
		"routed by its topic only": {{
			Table: rule.Table, Kind: ledger.FollowsPartition, TopicAt: rule.TopicAt, PartitionAt: rule.TopicAt,
		}},
	}
	if rule.Kind != ledger.StaysOnShardZero {
		mutants["left on shard 0"] = []ledger.SplitRule{{Table: rule.Table, Kind: ledger.StaysOnShardZero}}
	}
	return mutants
}

func TestSplit_AMutantOfEachRuleIsCaught(t *testing.T) {
	parents, want := example{1, 1}.states(t), example{4, 1}.states(t)
	for i, rule := range tableRules() {
		for name, mutant := range mutantsOf(rule) {
			got, err := statesByRules(parents, 4, slices.Replace(tableRules(), i, i+1, mutant...))
			if err == nil && reflect.DeepEqual(got, want) {
				t.Errorf("the split is the same with table %d %s", rule.Table, name)
			}
			if name == "left on shard 0" && rule.Kind == ledger.FollowsPartition {
				wantError(t, Shard{0, 4}.Check(&got[0], false), fmt.Sprintf("of table %d, which belongs", rule.Table))
			}
		}
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestCheck_FindsWhatIsMisplacedOrMissing(t *testing.T) {
	states := example{4, 1}.states(t)
	for want, damage := range map[string]func(s *image.State){
		"it has a cursor":           func(s *image.State) { s.Cursors = states[1].Cursors },
		"it has a producer":         func(s *image.State) { s.Producers = states[1].Producers },
		"it has segments":           func(s *image.State) { s.Partitions[0].ID.Partition = 0 },
		"needs one on each of 4":    func(s *image.State) { s.Metadata.Data = example{2, 1}.metadata(t) },
		"it lacks record 50":        func(s *image.State) { s.Partitions = nil },
		"holds messages of topic 1": func(s *image.State) { s.Partitions[0].First++ },
	} {
		state := states[0]
		state.Partitions = []image.Partition{{
			ID:    wal.StreamID{Kind: wal.Messages, Topic: compactedID, Partition: 1},
			First: wal.Sequence(parcelSequence), Newest: image.Segment{Next: wal.Sequence(parcelSequence + 1)},
		}}
		check(t, Shard{0, 4}.Check(&state, true))
		damage(&state)
		wantError(t, Shard{0, 4}.Check(&state, true), want)
	}
}

func TestSplit_RefusesWhatItCannotDivide(t *testing.T) {
	states := example{2, 2}.states(t)
	_, err := States(states, 3)
	wantError(t, err, "not a multiple")
	states[1].Producers = states[0].Producers
	_, err = States(states, 4)
	wantError(t, err, "shard 1: it has a producer")
}
