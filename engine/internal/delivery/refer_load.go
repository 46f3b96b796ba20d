package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// loadMeter counts the bytes that a loop commits, reads from disk or refers. A referral relieves the leader for the
// sake of its other clients, so a consumer's own backlog is no reason for one.
type loadMeter struct{ current, previous loadWindow }

// loadWindow is the traffic of one second.
type loadWindow struct {
	since    time.Duration
	bytes    int64
	backlogs map[*consumer]backlogLoad
}

// backlogLoad is one consumer's part of loadWindow.bytes.
type backlogLoad struct {
	bytes        int64
	latestReader *groupReader // the consumer counts as gone once it has lost this partition
}

func (m *loadMeter) add(now time.Duration, bytes int) {
	if now-m.current.since >= time.Second {
		m.previous, m.current = m.current, loadWindow{since: now}
	}
	m.current.bytes += int64(bytes)
}

// attributeToBacklog records that bytes, which were just added, are the backlog of rd's owner.
func (m *loadMeter) attributeToBacklog(rd *groupReader, bytes int) {
	w := &m.current
	if w.bytes == 0 || rd.con == nil { // nothing is added where referrals are off
		return
	}
	if w.backlogs == nil {
		w.backlogs = map[*consumer]backlogLoad{}
	}
	w.backlogs[rd.con] = backlogLoad{w.backlogs[rd.con].bytes + int64(bytes), rd}
}

// otherTrafficReaches reports whether the current or the previous second had at least limit bytes of traffic, not
// counting the backlogs of con and of consumers that have left.
func (m *loadMeter) otherTrafficReaches(now time.Duration, con *consumer, limit int64) bool {
	return m.current.otherTrafficReaches(now, con, limit) || m.previous.otherTrafficReaches(now, con, limit)
}

func (w *loadWindow) otherTrafficReaches(now time.Duration, con *consumer, limit int64) bool {
	others := w.bytes - w.backlogs[con].bytes
	if others < limit || now-w.since >= 2*time.Second {
		return false
	}
	for other, backlog := range w.backlogs {
		if other != con && backlog.latestReader.con != other {
			others -= backlog.bytes
		}
	}
	return others >= limit
}

// referralsEnabled reports whether the loop ever refers backlogs.
func (d *Loop) referralsEnabled() bool {
	return d.s.cfg.Replica != nil && d.s.cfg.Replica.OffloadBytes != 0
}

// noteLoad counts traffic if referrals are enabled.
func (d *Loop) noteLoad(bytes int) {
	if d.referralsEnabled() {
		d.load.add(d.monotonicNow, bytes)
	}
}

// roundLoad returns the traffic of a committed round. Its padding counts only if it has messages: otherwise the
// flushes of one consumer's ACKs would make the loop busy.
func roundLoad(r *wal.Round) (bytes int) {
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind == wal.Messages {
			return r.Bytes()
		}
		bytes += len(r.Data(e))
	}
	return bytes
}
