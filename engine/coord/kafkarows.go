package coord

import (
	"context"
	"fmt"
	"sync"

	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// The tables of Kafka groups, in the ledger of journal 0. The Kafka listener defines their rows.
const (
	kafkaOffsetsTable ledger.TableID = 3 // committed offsets
	kafkaMembersTable ledger.TableID = 8
	kafkaGroupsTable  ledger.TableID = 9
)

// SplitRules returns where the rows of Kafka groups go when a restore divides a shard.
func SplitRules() []ledger.SplitRule {
	return []ledger.SplitRule{
		{Table: kafkaOffsetsTable, Kind: ledger.StaysOnShardZero},
		{Table: kafkaMembersTable, Kind: ledger.StaysOnShardZero},
		{Table: kafkaGroupsTable, Kind: ledger.StaysOnShardZero},
	}
}

// maxFullDiskWriteBytes is the size of the largest write that is still accepted on a nearly full disk.
const maxFullDiskWriteBytes = 256 << 10

// Row is a row of a Table. Value is never modified. In a write, a nil Value deletes the row.
type Row struct {
	Key   string
	Value []byte
}

// Table is a replicated key-value table whose contents a protocol listener defines. Any goroutine may call its methods.
type Table struct {
	loop *delivery.Loop
	id   ledger.TableID
}

// KafkaMembers returns the table of the members of Kafka groups.
func (c *Coordinator) KafkaMembers() Table { return Table{c.loops.Loops()[0], kafkaMembersTable} }

// KafkaGroups returns the table that stores the type and configs of each Kafka group. It also stores the members that
// use Kafka's consumer protocol.
func (c *Coordinator) KafkaGroups() Table { return Table{c.loops.Loops()[0], kafkaGroupsTable} }

// WriteKafkaRows stores offsets of Kafka groups; see Table.Write.
func (c *Coordinator) WriteKafkaRows(rows []Row, done func(error)) {
	Table{c.loops.Loops()[0], kafkaOffsetsTable}.Write(rows, done)
}

// KafkaRows returns the committed offsets of Kafka groups; see Table.Rows.
func (c *Coordinator) KafkaRows(ctx context.Context) ([]Row, error) {
	return Table{c.loops.Loops()[0], kafkaOffsetsTable}.Rows(ctx)
}

// Write stores rows atomically. Writes commit in the order of the calls, even across tables. Write does not block, and
// done must not block either. done gets nil when the rows are committed, or an error, after which they may still
// commit. done is not called if the coordinator stops first.
func (t Table) Write(rows []Row, done func(error)) {
	var once sync.Once
	finish := func(err error) { once.Do(func() { done(err) }) }
	w := &port.Write{
		Done: func(r *port.Refusal) {
			if r != nil {
				finish(r)
				return
			}
			finish(nil)
		},
		OnStalled: func(code protocol.ErrorCode, text string) { finish(fmt.Errorf("%s: %w", text, code)) },
	}
	for _, r := range rows {
		if r.Value == nil {
			w.Changes.Delete(t.id, []byte(r.Key))
		} else {
			w.Changes.Put(t.id, []byte(r.Key), r.Value)
		}
	}
	w.AllowOnFullDisk = w.Changes.Len() <= maxFullDiskWriteBytes
	write := func() {
		if err := t.loop.ProposeTableWrite(w); err != nil {
			finish(err)
		}
	}
	if !t.loop.Do(write) {
		finish(ErrClosed)
	}
}

// Rows returns the table's committed rows. It also works on a follower.
func (t Table) Rows(ctx context.Context) ([]Row, error) {
	result := make(chan []Row, 1)
	read := func() {
		table := t.loop.Table(t.id)
		rows := make([]Row, 0, table.Len())
		for key, value := range table.All() {
			rows = append(rows, Row{key, value})
		}
		result <- rows
	}
	if !t.loop.Do(read) {
		return nil, ErrClosed
	}
	select {
	case rows := <-result:
		return rows, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("reading the state of Kafka groups: %w", ctx.Err())
	}
}
