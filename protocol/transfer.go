package protocol

// Transfer is TRANSFER, which needs FeatureTransfer: it asks the leader to hand its leadership to a node.
type Transfer struct {
	// NodeID is the node_id in the brokers' configuration.
	NodeID uint16
}

// AppendFrame appends the whole frame.
func (m *Transfer) AppendFrame(dst []byte) []byte {
	return be.AppendUint16(appendHeader(dst, OpTransfer, 2), m.NodeID)
}

// Decode reads a TRANSFER payload.
func (m *Transfer) Decode(payload []byte) error {
	r := reader{b: payload, op: OpTransfer}
	m.NodeID = r.u16("node_id")
	return r.end()
}

// TransferResult is the OK result of TRANSFER.
type TransferResult struct {
	// Epoch is the responding leader's.
	Epoch uint32
	// Resigned says that the responding node has stepped down in favour of the target; repeat the request to learn the outcome. If it is false,
	// the responding node is the target and serves as the leader.
	Resigned bool
}

// AppendOK appends the whole OK frame.
func (m *TransferResult) AppendOK(dst []byte) []byte {
	dst = be.AppendUint32(appendOKHeader(dst, OpTransfer, 4+1), m.Epoch)
	if m.Resigned {
		return append(dst, 1)
	}
	return append(dst, 0)
}

// Decode reads the result.
func (m *TransferResult) Decode(result []byte) error {
	r := reader{b: result, op: OpTransfer, result: true}
	*m = TransferResult{Epoch: r.u32("epoch"), Resigned: r.atMost("resigned", 1) == 1}
	return r.end()
}
