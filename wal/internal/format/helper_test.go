package format

var (
	p0 = StreamID{Kind: Messages, Topic: 1, Partition: 0}
	p1 = StreamID{Kind: Messages, Topic: 1, Partition: 1}
	p2 = StreamID{Kind: Messages, Topic: 2, Partition: 0}
	le = StreamID{Kind: Ledger}
)
