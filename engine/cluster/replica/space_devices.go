package replica

import (
	"slices"
	"time"
)

// DeviceSpace is the free space of one of a node's devices, and the logs that it holds.
type DeviceSpace struct {
	Space
	Logs []int
}

// LogRoom is what SetRoom says about one log.
type LogRoom struct {
	Room bool
	Full []NodeID
}

// OfLog returns whether a majority has free space for a log, and which followers have none.
func (o SetRoom) OfLog(log int) LogRoom {
	if log < len(o.Logs) {
		return o.Logs[log]
	}
	return LogRoom{o.Room, o.Full}
}

func (r LogRoom) equal(other LogRoom) bool {
	return r.Room == other.Room && slices.Equal(r.Full, other.Full)
}

// SetDevices tells a node with several devices how much free space each has, so that a full one stops only its own logs.
// SetSpace still describes the fullest. The node keeps devices, which must not change afterwards.
func (n *Node) SetDevices(devices []DeviceSpace) { n.devices = devices }

// spaceOfLog returns the space of the device that holds a log, or fullest if devices does not say which that is.
func spaceOfLog(log int, devices []DeviceSpace, fullest Space) Space {
	for _, d := range devices {
		if slices.Contains(d.Logs, log) {
			return d.Space
		}
	}
	return fullest
}

// roomByLog returns the state of each log, or nil if no follower has reported several devices.
func roomByLog(peers []peerState, now time.Duration, cfg *Config) []LogRoom {
	if !slices.ContainsFunc(peers, func(p peerState) bool { return len(p.devices) > 0 }) {
		return nil
	}
	logs := make([]LogRoom, len(peers[0].logProgress))
	for log := range logs {
		r, withSpace := &logs[log], 1 // the host checks this node's own disk
		for i := range peers {
			switch p := &peers[i]; {
			case p.deviceFullAfterFlush(log):
				r.Full = append(r.Full, p.id)
			case p.keepsUpWithLog(log, now, cfg):
				withSpace++
			}
		}
		r.Room = len(r.Full) == 0 || withSpace >= majorityOf(len(cfg.Nodes))
	}
	return logs
}

// deviceFullAfterFlush is diskFullAfterFlush for the device that holds a log. If the follower has not said which one
// that is, its fullest counts.
func (p *peerState) deviceFullAfterFlush(log int) bool {
	i := slices.IndexFunc(p.devices, func(d DeviceSpace) bool { return slices.Contains(d.Logs, log) })
	if i < 0 {
		return p.diskFullAfterFlush()
	}
	var unflushed uint64
	for _, k := range p.devices[i].Logs {
		if k < len(p.logProgress) {
			unflushed += p.logProgress[k].lagBytes
		}
	}
	return p.devices[i].fullAfter(unflushed)
}

// keepsUpWithLog is keepsUp for one log. A follower's other logs may be waiting for space on another device.
func (p *peerState) keepsUpWithLog(log int, now time.Duration, cfg *Config) bool {
	l := &p.logProgress[log]
	lags := l.lastRoundUnflushed && now-l.lagSampledAt > cfg.QuorumTimeout
	return p.responds(now, cfg) && !lags
}
