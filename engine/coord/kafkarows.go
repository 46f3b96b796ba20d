package coord

import (
	"context"
	"fmt"
	"sync"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/protocol"
)

// kafkaTable holds the offsets of Kafka groups, in the ledger of journal 0. The Kafka listener defines its rows.
const kafkaTable ledger.TableID = 3

// Row is a row of the Kafka listener's table. Value is never modified. In a write, a nil Value deletes the row.
type Row struct {
	Key   string
	Value []byte
}

// WriteKafkaRows stores rows atomically, after those of earlier calls. Any goroutine may call it, and it does not block. done must not block
// either. It gets nil when the rows are committed, or an error, after which they may still commit. It is not called if the coordinator stops first.
func (c *Coordinator) WriteKafkaRows(rows []Row, done func(error)) {
	var once sync.Once
	finish := func(err error) { once.Do(func() { done(err) }) }
	w := &port.Write{
		Essential: true,
		Done: func(r *port.Refusal) {
			if r != nil {
				finish(r)
				return
			}
			finish(nil)
		},
		Stalled: func(code protocol.ErrorCode, text string) { finish(fmt.Errorf("%s: %w", text, code)) },
	}
	for _, r := range rows {
		if r.Value == nil {
			w.Changes.Delete(kafkaTable, []byte(r.Key))
		} else {
			w.Changes.Put(kafkaTable, []byte(r.Key), r.Value)
		}
	}
	loop := c.loops.Loops()[0]
	write := func() {
		if err := loop.Write(w); err != nil {
			finish(err)
		}
	}
	if !loop.Do(write) {
		finish(ErrClosed)
	}
}

// KafkaRows returns the committed rows, on a follower too. Any goroutine may call it.
func (c *Coordinator) KafkaRows(ctx context.Context) ([]Row, error) {
	loop, result := c.loops.Loops()[0], make(chan []Row, 1)
	read := func() {
		table := loop.Table(kafkaTable)
		rows := make([]Row, 0, table.Len())
		for key, value := range table.All() {
			rows = append(rows, Row{key, value})
		}
		result <- rows
	}
	if !loop.Do(read) {
		return nil, ErrClosed
	}
	select {
	case rows := <-result:
		return rows, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("reading the offsets of Kafka groups: %w", ctx.Err())
	}
}
