package delivery

import (
	"iter"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/compact"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/wal"
)

// A census of more than censusRows parcels is reused for censusAge, because delivery pauses while it is taken.
const (
	censusRows = 4096
	censusAge  = 10 * time.Second
)

// ParcelShare is a topic's part of one journal's partition of a hidden topic.
type ParcelShare struct {
	// Topic is the id of the hidden topic.
	Topic   uint16
	Journal int
	// Fraction is between 0 and 1. Space that the hidden topic has not reclaimed yet is divided in the same way.
	Fraction float64
}

// census says which topics the parcels of one hidden topic belong to, in one journal. It is taken from the ledger's
// rows, which followers have too.
type census struct {
	hidden   uint16
	byTopic  map[uint16]holding
	weight   uint64
	reusable time.Duration // until then
}

type holding struct{ messages, weight uint64 }

// CountParcels prepares TopicStats for counting the messages that compaction and the timer store keep. It requires a
// pause.
func (s *Service) CountParcels(meta *metadata.State, now time.Duration) {
	for _, d := range s.loops {
		if t := meta.TopicByName(compact.Topic); t != nil {
			d.censuses[0].take(t.ID, compact.RowCount(&d.tables), compact.Rows(&d.tables), d, now)
		}
		if t := meta.TopicByName(TimerTopic); t != nil {
			d.censuses[1].take(t.ID, d.Table(parcelTable).Len(), timerRows(d), d, now)
		}
	}
}

// timerRows yields the parcels of the timer store. Their rows lack the size, so each weighs the same.
func timerRows(d *Loop) iter.Seq[compact.Row] {
	return func(yield func(compact.Row) bool) {
		for key, value := range d.Table(parcelTable).All() {
			pc, ok := decodeParcel(key, value)
			row := compact.Row{
				Topic: pc.topic, Partition: pc.partition, Incarnation: pc.incarnation,
				First: wal.Sequence(pc.span.First),
				Last:  wal.Sequence(pc.span.Last), Messages: int(pc.span.Count), Bytes: 1, At: pc.at,
			}
			if ok && !yield(row) {
				return
			}
		}
	}
}

func (c *census) take(hidden uint16, count int, rows iter.Seq[compact.Row], d *Loop, now time.Duration) {
	if count > censusRows && now < c.reusable {
		return
	}
	*c = census{hidden: hidden, byTopic: map[uint16]holding{}}
	if count > censusRows {
		c.reusable = now + censusAge
	}
	for row := range rows {
		c.weight += uint64(row.Bytes)
		if t, ok := d.topics.Topic(row.Topic); !ok || t.Incarnation != row.Incarnation {
			continue
		}
		h := c.byTopic[row.Topic]
		h.weight += uint64(row.Bytes)
		if p := d.parts.get(row.Topic, row.Partition); p != nil && row.Last < p.First { // else the segments have them
			h.messages += uint64(row.Messages)
		}
		c.byTopic[row.Topic] = h
	}
}

// addParcels adds a topic's part of the latest censuses.
func (s *Service) addParcels(t *TopicStats) {
	for _, d := range s.loops {
		for i := range d.censuses {
			c := &d.censuses[i]
			if h := c.byTopic[t.ID]; h.weight > 0 {
				t.Messages += h.messages
				t.Parcels = append(t.Parcels, ParcelShare{c.hidden, d.journal, float64(h.weight) / float64(c.weight)})
			}
		}
	}
}
