package protocol

// MaxDefinitionLen is the size limit of a spread topic's definition in a request or a result, in bytes.
const MaxDefinitionLen = MaxFrameLen - 1024

// DefinitionScope selects what a DEFINITION request is about.
type DefinitionScope uint8

// The scopes.
const (
	// DefinitionList reads the status of every share in the replica group.
	DefinitionList DefinitionScope = iota
	// DefinitionWhole is a topic's settings and all its consumer groups.
	DefinitionWhole
	// DefinitionSettings is a topic's settings.
	DefinitionSettings
	// DefinitionGroup is one consumer group.
	DefinitionGroup
	// DefinitionNewGroup is DefinitionGroup for a write that only creates the group, and so needs no admin grant.
	DefinitionNewGroup
)

// Definition is DEFINITION, which needs FeatureDefinitions. It reads or writes a share's copy of its spread topic's
// definition. The OK result is JSON; docs/reference/protocol.md#routes describes it.
//
//	scope u8 | topic_len u8 | topic | group_len u8 | group | write_len u32 | write
type Definition struct {
	Scope DefinitionScope
	// Topic and Group have at most 255 bytes each.
	Topic, Group string
	// Write is empty for a read. It has at most MaxDefinitionLen bytes of JSON, and aliases the decoded payload.
	Write []byte
}

// AppendFrame appends the whole frame.
func (m *Definition) AppendFrame(dst []byte) []byte {
	must(OpDefinition, "write", len(m.Write), MaxDefinitionLen)
	dst = appendHeader(dst, OpDefinition, 1+1+len(m.Topic)+1+len(m.Group)+4+len(m.Write))
	dst = appendString8(appendString8(append(dst, byte(m.Scope)), "topic", m.Topic), "group", m.Group)
	return append(be.AppendUint32(dst, uint32(len(m.Write))), m.Write...)
}

// Decode reads a DEFINITION payload.
func (m *Definition) Decode(payload []byte) error {
	r := reader{b: payload, op: OpDefinition}
	*m = Definition{Scope: DefinitionScope(r.atMost("scope", uint8(DefinitionNewGroup)))}
	m.Topic, m.Group = r.string8("topic"), r.string8("group")
	m.Write = r.bytes("write", int(r.u32("write_len")), 0, MaxDefinitionLen, 4)
	return r.end()
}

// AppendDefinitionOK appends the whole OK frame for a result of at most MaxDefinitionLen bytes.
func AppendDefinitionOK(dst, result []byte) []byte {
	return append(appendOKHeader(dst, OpDefinition, len(result)), result...)
}
