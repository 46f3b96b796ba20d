package protocol

import "math"

// FeatureWatch offers WATCH, and says that the result of CONNECT has a Leadership. Only cluster nodes offer it.
const FeatureWatch Features = 1 << 19

// WatchFlagDedicated says that the connection serves only to watch. The broker leaves it out of its lists and counts of
// clients, and closes it when another client needs its place.
const WatchFlagDedicated uint16 = 1 << 0

// MaxWatchWaitMs is the longest time for which a broker holds a WATCH.
const MaxWatchWaitMs = 30_000

// Watch is WATCH, which needs FeatureWatch. The node responds with a Leadership when it knows a leader of another
// epoch, when the wait is over, or when the connection's next request arrives.
//
//	epoch u32 | wait_ms u32 | flags u16
type Watch struct {
	// Epoch is from the last Leadership that was received on this connection.
	Epoch  uint32
	WaitMs uint32
	Flags  uint16
}

// AppendFrame appends the whole frame.
func (m *Watch) AppendFrame(dst []byte) []byte {
	dst = be.AppendUint32(appendHeader(dst, OpWatch, 4+4+2), m.Epoch)
	return be.AppendUint16(be.AppendUint32(dst, m.WaitMs), m.Flags)
}

// Decode reads a WATCH payload.
func (m *Watch) Decode(payload []byte) error {
	r := reader{b: payload, op: OpWatch}
	*m = Watch{Epoch: r.u32("epoch"), WaitMs: r.u32("wait_ms"), Flags: r.flags("flags", WatchFlagDedicated)}
	return r.end()
}

// LeadershipFlagHandover says that the previous leader was still in contact when it was replaced, as in a planned
// transfer. It will respond to its clients' last requests and redirect them.
const LeadershipFlagHandover uint16 = 1 << 0

// Leadership is the last leader that a node has known, which may have failed since. A node names itself only once it
// serves. Leadership is the OK result of WATCH, and a part of ConnectResult.
//
//	node_id u16 | epoch u32 | leader_id u16 | flags u16 | wait_ms u32 | count u16 | {node_id u16 | addr_len u16 | addr}
type Leadership struct {
	// NodeID is the node_id of the node that responds.
	NodeID uint16
	// Epoch is the leader's. If it is 0, the node has known no leader since it started, and LeaderID means nothing.
	Epoch    uint32
	LeaderID uint16
	// Flags may have bits that the client does not know.
	Flags uint16
	// WaitMs is the Watch.WaitMs that the node asks for. It grows with the number of clients that watch there.
	WaitMs uint32
	Nodes  []NodeAddr
}

// NodeAddr is the address that a node advertises for its client port.
type NodeAddr struct {
	NodeID uint16
	Addr   string
}

// AppendOK appends the whole OK frame of a WATCH.
func (m *Leadership) AppendOK(dst []byte) []byte {
	return m.appendFields(appendOKHeader(dst, OpWatch, m.size()))
}

// Decode reads the result of a WATCH. It ignores trailing bytes, so that a later broker can add fields.
func (m *Leadership) Decode(result []byte) error {
	r := reader{b: result, op: OpWatch, result: true}
	m.readFields(&r)
	r.rest()
	return r.end()
}

func (m *Leadership) size() int {
	n := 2 + 4 + 2 + 2 + 4 + 2
	for _, node := range m.Nodes {
		n += 2 + 2 + len(node.Addr)
	}
	return n
}

func (m *Leadership) appendFields(dst []byte) []byte {
	must(OpWatch, "nodes", len(m.Nodes), math.MaxUint16)
	dst = be.AppendUint32(be.AppendUint16(dst, m.NodeID), m.Epoch)
	dst = be.AppendUint16(be.AppendUint16(dst, m.LeaderID), m.Flags)
	dst = be.AppendUint16(be.AppendUint32(dst, m.WaitMs), uint16(len(m.Nodes)))
	for _, node := range m.Nodes {
		must(OpWatch, "addr", len(node.Addr), math.MaxUint16)
		dst = append(be.AppendUint16(be.AppendUint16(dst, node.NodeID), uint16(len(node.Addr))), node.Addr...)
	}
	return dst
}

func (m *Leadership) readFields(r *reader) {
	*m = Leadership{
		NodeID: r.u16("node_id"), Epoch: r.u32("epoch"), LeaderID: r.u16("leader_id"), Flags: r.u16("flags"),
		WaitMs: r.u32("wait_ms"),
	}
	for count := r.u16("count"); count > 0 && r.err == nil; count-- {
		id := r.u16("node_id")
		addr := r.bytes("addr", int(r.u16("addr_len")), 0, math.MaxUint16, 2)
		m.Nodes = append(m.Nodes, NodeAddr{id, string(addr)})
	}
}
