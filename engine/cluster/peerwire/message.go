package peerwire

import (
	"encoding/binary"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

const (
	// messageFixedLen is the length of the fields before the ends. Those from spaceOffset on are read in turn.
	messageFixedLen  = 84
	spaceOffset      = 56
	encodedLogEndLen = 32
	commitIndexLen   = 8

	flagGranted   = 1 << 0
	flagConfirmed = 1 << 1
	flagDiskFull  = 1 << 2
	flagNominated = 1 << 3
	messageFlags  = flagGranted | flagConfirmed | flagDiskFull | flagNominated
)

// carriesUnfitness reports whether messages of kind k use the wire field logs for Message.Unfit instead of
// Message.Logs.
func carriesUnfitness(k replica.Kind) bool {
	return k == replica.KindInstallAck || k == replica.KindHeartbeatAck || k == replica.KindResign
}

// AppendMessage appends the body of a MESSAGE to b. It does not keep m.
func AppendMessage(b []byte, m *replica.Message) []byte {
	var flags byte
	if m.Granted {
		flags |= flagGranted
	}
	if m.Confirmed {
		flags |= flagConfirmed
	}
	if m.Space.Full {
		flags |= flagDiskFull
	}
	if m.Nominated {
		flags |= flagNominated
	}
	devices := m.Devices[:min(len(m.Devices), maxDevices)]
	b = append(b, byte(m.Kind), byte(m.Stage), byte(m.Reason), byte(m.Standing), flags, byte(len(devices)))
	if carriesUnfitness(m.Kind) {
		b = binary.BigEndian.AppendUint16(b, uint16(m.Unfit))
	} else {
		b = binary.BigEndian.AppendUint16(b, m.Logs)
	}
	b = binary.BigEndian.AppendUint32(b, uint32(m.Epoch))
	b = binary.BigEndian.AppendUint16(b, uint16(len(m.Ends)))
	b = binary.BigEndian.AppendUint16(b, uint16(len(m.Commits)))
	b = append(b, m.Cluster[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(m.Instance))
	b = binary.BigEndian.AppendUint64(b, m.Session)
	b = binary.BigEndian.AppendUint64(b, uint64(m.Sent))
	b = binary.BigEndian.AppendUint64(b, m.Space.Room)
	b = binary.BigEndian.AppendUint16(b, m.Level)
	b = binary.BigEndian.AppendUint16(b, m.MaxLevel)
	b = binary.BigEndian.AppendUint64(b, uint64(m.Lease))
	b = binary.BigEndian.AppendUint64(b, uint64(m.Heartbeat))
	for _, e := range m.Ends {
		b = appendPoint(b, e.Last)
		b = binary.BigEndian.AppendUint64(b, uint64(e.Commit))
		b = appendPoint(b, e.Floor)
	}
	for _, c := range m.Commits {
		b = binary.BigEndian.AppendUint64(b, uint64(c))
	}
	return appendDevices(b, devices)
}

// DecodeMessage decodes the body of a MESSAGE frame. The result in m shares no memory with b.
func DecodeMessage(b []byte, m *replica.Message) error {
	if len(b) < messageFixedLen {
		return malformedError(KindMessage, "it is too short")
	}
	ends, commits := int(binary.BigEndian.Uint16(b[12:])), int(binary.BigEndian.Uint16(b[14:]))
	devices := int(b[5])
	if want := messageFixedLen + ends*encodedLogEndLen + commits*commitIndexLen; len(b) < want || (len(b) > want && devices == 0) {
		return wrongLengthError(KindMessage, len(b), want)
	}
	*m = replica.Message{
		Kind: replica.Kind(b[0]), Stage: replica.Stage(b[1]), Reason: replica.Reason(b[2]), Standing: replica.Standing(b[3]),
		Granted: b[4]&flagGranted != 0, Confirmed: b[4]&flagConfirmed != 0, Nominated: b[4]&flagNominated != 0,
		Logs:  binary.BigEndian.Uint16(b[6:]),
		Epoch: replica.Epoch(binary.BigEndian.Uint32(b[8:])), Cluster: replica.ClusterID(b[16:32]),
		Instance: replica.Instance(binary.BigEndian.Uint64(b[32:])), Session: binary.BigEndian.Uint64(b[40:]),
		Sent: time.Duration(binary.BigEndian.Uint64(b[48:])),
	}
	switch {
	case !m.Kind.Valid():
		return malformedError(KindMessage, m.Kind.String()+" is unknown")
	case m.Stage > replica.Formed || m.Reason > replica.NoVote || m.Standing > replica.Learner:
		return malformedError(KindMessage, "its fields are out of range")
	case b[4]&^messageFlags != 0:
		return malformedError(KindMessage, "reserved bytes are not zero")
	}
	if carriesUnfitness(m.Kind) {
		m.Unfit, m.Logs = replica.Unfitness(m.Logs), 0
	}
	r := newBodyReader(b[spaceOffset:])
	m.Space = replica.Space{Full: b[4]&flagDiskFull != 0, Room: r.U64()}
	m.Level, m.MaxLevel = r.U16(), r.U16()
	m.Lease, m.Heartbeat = time.Duration(r.U64()), time.Duration(r.U64())
	if ends > 0 {
		m.Ends = make([]replica.End, ends)
	}
	for i := range m.Ends {
		m.Ends[i] = replica.End{Last: r.readPoint(), Commit: replica.Index(r.U64()), Floor: r.readPoint()}
	}
	if commits > 0 {
		m.Commits = make([]replica.Index, commits)
	}
	for i := range m.Commits {
		m.Commits[i] = replica.Index(r.U64())
	}
	var err error
	m.Devices, err = decodeDevices(r.Rest, devices)
	return err
}
