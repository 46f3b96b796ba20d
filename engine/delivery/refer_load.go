package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// loadMeter measures how busy a loop is, to decide when consumers should fetch their backlogs from followers (a
// "referral"). It counts the bytes that the loop commits, reads from disk or delivers through referrals. Referrals
// exist to protect the leader's other clients, so a consumer's own backlog does not count toward referring that
// consumer.
type loadMeter struct{ current, previous loadWindow }

// loadWindow is the traffic of one second.
type loadWindow struct {
	startedAt         time.Duration
	bytes             int64
	backlogByConsumer map[*consumer]backlogLoad
}

// backlogLoad is one consumer's part of loadWindow.bytes.
type backlogLoad struct {
	bytes int64
	// latestReader is the reader that last added to bytes. The consumer is assumed to have left once it no longer owns
	// that reader.
	latestReader *groupReader
}

func (m *loadMeter) add(now time.Duration, bytes int) {
	if now-m.current.startedAt >= time.Second {
		m.previous, m.current = m.current, loadWindow{startedAt: now}
	}
	m.current.bytes += int64(bytes)
}

// attributeToBacklog records that the given bytes were part of the backlog of rd's owner. The caller must just have
// counted them with loadMeter.add.
func (m *loadMeter) attributeToBacklog(rd *groupReader, bytes int) {
	w := &m.current
	if w.bytes == 0 || rd.owner == nil { // w.bytes stays 0 if referrals are disabled
		return
	}
	if w.backlogByConsumer == nil {
		w.backlogByConsumer = map[*consumer]backlogLoad{}
	}
	w.backlogByConsumer[rd.owner] = backlogLoad{w.backlogByConsumer[rd.owner].bytes + int64(bytes), rd}
}

// otherTrafficReaches reports whether the current or the previous second had at least limit bytes of traffic, not
// counting the backlogs of con and of consumers that have left.
func (m *loadMeter) otherTrafficReaches(now time.Duration, con *consumer, limit int64) bool {
	return m.current.otherTrafficReaches(now, con, limit) || m.previous.otherTrafficReaches(now, con, limit)
}

func (w *loadWindow) otherTrafficReaches(now time.Duration, con *consumer, limit int64) bool {
	others := w.bytes - w.backlogByConsumer[con].bytes
	if others < limit || now-w.startedAt >= 2*time.Second {
		return false
	}
	for other, backlog := range w.backlogByConsumer {
		if other != con && backlog.latestReader.owner != other {
			others -= backlog.bytes
		}
	}
	return others >= limit
}

// referralsEnabled reports whether the loop may ask consumers to fetch their backlogs from followers.
func (d *Loop) referralsEnabled() bool {
	return d.service.cfg.Replica != nil && d.service.cfg.Replica.OffloadBytes != 0
}

// recordTrafficBytes adds bytes to the loop's loadMeter, if backlogs may be referred to followers.
func (d *Loop) recordTrafficBytes(bytes int) {
	if d.referralsEnabled() {
		d.loadMeter.add(d.monotonicNow, bytes)
	}
}

// roundTrafficBytes returns how many bytes of traffic a committed round counts as. The round's padding is included only
// if the round has messages. Otherwise the many small rounds for one consumer's ACKs would make the loop look busy.
func roundTrafficBytes(r *wal.Round) (bytes int) {
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind == wal.Messages {
			return r.Bytes()
		}
		bytes += len(r.Data(e))
	}
	return bytes
}
