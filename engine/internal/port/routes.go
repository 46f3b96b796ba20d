package port

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/protocol"
)

// Owner is the part of the broker that handles an operation.
type Owner uint8

const (
	// Coordinator handles metadata and membership. It also refuses every operation that the table does not list.
	Coordinator Owner = iota
	// Loop is the delivery loop of the request's partition or, if it names none, the client's home loop.
	Loop
	// PausedLoop is the client's home loop while the coordinator has paused all loops.
	PausedLoop
	// Backups is the engine's backup service.
	Backups
	// Node is the cluster node. A standalone broker leaves the request to the coordinator.
	Node
)

// route describes one operation. Publishes have none, because the listeners decode them and call the ingress directly.
type route struct {
	owner Owner
	// topicAt and partitionAt are the offsets of two u16 fields in the payload, or 0 if it names no partition. For a
	// 32-bit topic id, topicAt is its low half.
	topicAt, partitionAt int
	// mayBeOvertaken reports whether a request changes nothing for the loops, so that later requests may overtake it.
	mayBeOvertaken func(payload []byte) bool
	// isRead reports whether a node that does not lead may serve a request. Clients ask for that explicitly, except
	// with QUERY and ROUTE, because they find the leader by being refused elsewhere.
	isRead func(payload []byte) bool
}

// routes is the routing table. Predicates that decode a request return false if it is malformed, and its owner reports
// the error.
var routes = [256]route{
	protocol.OpAck:        {owner: Loop, topicAt: 2, partitionAt: 4},
	protocol.OpNack:       {owner: Loop, topicAt: 2, partitionAt: 4},
	protocol.OpAckRanges:  {owner: Loop, topicAt: 4, partitionAt: 6},
	protocol.OpPrefetched: {owner: Loop, topicAt: 4, partitionAt: 6},
	protocol.OpFetch:      {owner: Loop, topicAt: 2, partitionAt: 12, isRead: acceptsFollower},
	protocol.OpQuery:      {owner: Loop, topicAt: 2, partitionAt: 12, isRead: always},
	protocol.OpTxPrepare:  {owner: Loop, topicAt: 2, partitionAt: 12},
	protocol.OpTxEnd:      {owner: Loop, topicAt: 2, partitionAt: 12},
	protocol.OpSettle:     {owner: Loop, topicAt: 2, partitionAt: 12},
	protocol.OpPubOnce:    {owner: Loop, topicAt: 2, partitionAt: 12},
	protocol.OpCancel:     {owner: Loop, topicAt: 2, partitionAt: 12},
	protocol.OpCredit:     {owner: Loop},
	protocol.OpPull:       {owner: Loop},
	protocol.OpTxListen:   {owner: PausedLoop},
	protocol.OpTxList:     {owner: PausedLoop},
	protocol.OpDeclare:    {owner: Coordinator, mayBeOvertaken: isLookup, isRead: isLocate},
	protocol.OpSub:        {owner: Coordinator, isRead: isFollowerSub},
	protocol.OpHeartbeat:  {owner: Coordinator, mayBeOvertaken: isActiveHeartbeat},
	protocol.OpControlAck: {owner: Coordinator},
	protocol.OpDefinition: {owner: Coordinator, mayBeOvertaken: isDefinitionRead},
	protocol.OpRoute:      {owner: Coordinator, mayBeOvertaken: always, isRead: always},
	protocol.OpSetRoute:   {owner: Coordinator},
	protocol.OpTrace:      {owner: Coordinator},
	protocol.OpRetries:    {owner: Coordinator},
	protocol.OpBackup:     {owner: Backups},
	protocol.OpTransfer:   {owner: Node},
}

// OwnerOf returns the part that handles op.
func OwnerOf(op protocol.Op) Owner { return routes[op].owner }

// IsRead reports whether a node that does not lead may serve a request.
func IsRead(op protocol.Op, payload []byte) bool {
	read := routes[op].isRead
	return read != nil && read(payload)
}

// Layout says which delivery loop serves what. There is one loop for each journal.
type Layout struct {
	Journals int
	Place    Placement
}

// Home returns the loop for a client's requests that name no partition.
func (l Layout) Home(c Client) int { return int(c.ID() % uint64(l.Journals)) }

// LoopOf returns the loop for a request whose owner is Loop or PausedLoop. Validation is left to that loop.
func (l Layout) LoopOf(c Client, op protocol.Op, payload []byte) int {
	switch r := &routes[op]; {
	case r.partitionAt == 0:
		return l.Home(c)
	case l.Journals == 1 || len(payload) < r.partitionAt+2:
		return 0
	default:
		return l.Place(binary.BigEndian.Uint16(payload[r.topicAt:]), binary.BigEndian.Uint16(payload[r.partitionAt:]))
	}
}

func always([]byte) bool { return true }

func acceptsFollower(payload []byte) bool {
	var m protocol.Fetch
	return m.Decode(payload) == nil && m.Accept != protocol.NodeLeading
}

func isLookup(payload []byte) bool {
	var m protocol.Declare
	return m.Decode(payload) == nil && m.Flags&(protocol.DeclareFlagLookup|protocol.DeclareFlagLocate) != 0
}

func isLocate(payload []byte) bool {
	var m protocol.Declare
	return m.Decode(payload) == nil && m.Flags == protocol.DeclareFlagLocate
}

func isFollowerSub(payload []byte) bool {
	var m protocol.Sub
	return m.Decode(payload) == nil && m.Flags&protocol.SubFlagFollower != 0
}

func isActiveHeartbeat(payload []byte) bool {
	var m protocol.Heartbeat
	return m.Decode(payload) == nil && m.State == protocol.MemberActive
}

func isDefinitionRead(payload []byte) bool {
	var m protocol.Definition
	return m.Decode(payload) == nil && len(m.Write) == 0
}
