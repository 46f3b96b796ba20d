package delivery

import (
	"iter"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/compact"
	"github.com/mortarmq/mortarmq/engine/port"
)

// Delivery is paused while parcels are counted. If there are more than maxUncachedUsageParcels of them, the result is
// therefore cached for parcelUsageCacheTTL.
const (
	maxUncachedUsageParcels = 4096
	parcelUsageCacheTTL     = 10 * time.Second
)

// ParcelSpaceUsage says what fraction of a hidden topic's partition is used by the parcels of one ordinary topic. The
// hidden topic has one partition in each journal.
type ParcelSpaceUsage struct {
	// Topic is the id of the hidden topic.
	Topic   uint16
	Journal int
	// Fraction is between 0 and 1. Space that the hidden topic has not reclaimed yet is attributed to the topics in the
	// same proportions.
	Fraction float64
}

// parcelUsage records how much each topic uses of the parcels in one hidden topic and one journal. It is computed from
// the ledger's rows, which followers have too.
type parcelUsage struct {
	hiddenTopic      uint16
	byTopic          map[uint16]topicParcelUsage
	totalParcelBytes uint64
	validUntil       time.Duration // the time until which the count is reused
}

type topicParcelUsage struct{ messageCount, parcelBytes uint64 }

// CountParcels counts the messages and bytes that each topic has in parcels, for later calls of FillTopicStats. The
// loops must be paused.
func (s *Service) CountParcels(meta *metadata.State, now time.Duration) {
	for _, d := range s.loops {
		if t := meta.TopicByName(port.CompactedTopic); t != nil {
			d.parcelUsages[0].refresh(
				t.ID, compact.ParcelRowCount(&d.tableWriter), compact.ParcelRows(&d.tableWriter), d, now,
			)
		}
		if t := meta.TopicByName(port.TimerTopic); t != nil {
			d.parcelUsages[1].refresh(t.ID, d.timerStore.RowCount(), d.timerStore.Rows(), d, now)
		}
	}
}

func (c *parcelUsage) refresh(hidden uint16, count int, rows iter.Seq[compact.ParcelRow], d *Loop, now time.Duration) {
	if count > maxUncachedUsageParcels && now < c.validUntil {
		return
	}
	*c = parcelUsage{hiddenTopic: hidden, byTopic: map[uint16]topicParcelUsage{}}
	if count > maxUncachedUsageParcels {
		c.validUntil = now + parcelUsageCacheTTL
	}
	for row := range rows {
		c.totalParcelBytes += uint64(row.Bytes)
		if t, ok := d.topics.Topic(row.Topic); !ok || t.Incarnation != row.Incarnation {
			continue
		}
		h := c.byTopic[row.Topic]
		h.parcelBytes += uint64(row.Bytes)
		// Count a parcel's messages only if they have all left the segments. Otherwise they would be counted twice.
		if p := d.parts.get(row.Topic, row.Partition); p != nil && row.Last < p.First {
			h.messageCount += uint64(row.MessageCount)
		}
		c.byTopic[row.Topic] = h
	}
}

// addParcelUsage adds a topic's part of the latest parcel counts to t.
func (s *Service) addParcelUsage(t *TopicStats) {
	for _, d := range s.loops {
		for i := range d.parcelUsages {
			c := &d.parcelUsages[i]
			if h := c.byTopic[t.ID]; h.parcelBytes > 0 {
				t.Messages += h.messageCount
				t.Parcels = append(t.Parcels,
					ParcelSpaceUsage{c.hiddenTopic, d.journal, float64(h.parcelBytes) / float64(c.totalParcelBytes)})
			}
		}
	}
}
