package inspect

import "github.com/mortarmq/mortarmq/wal/internal/format"

var (
	frozenHeader     = format.SegmentHeader{Stream: format.StreamID{Kind: format.Messages, Topic: 0x0102, Partition: 0x0304}, Journal: 5, Base: 6, CreatedMs: 7}
	frozenCheckpoint = format.Checkpoint{Next: 0x0102030405060708, Base: 3, Offset: 0x00091000, LastMs: 0x010203040506}
)

// encodeClusterTable encodes a cluster node's table, with a log point and restarted partitions.
func encodeClusterTable() []byte {
	b := make([]byte, format.TableSlotBytes(format.MinTableRows))
	point := format.JournalPoint{Epoch: 2, Round: 3, Commit: 4, Log: format.LogPoint{Epoch: 0x05060708, Index: 0x090a0b0c0d0e0f10}}
	format.PutTableHeader(b, &format.Table{Journal: 5, Generation: 9, SlotBytes: len(b), Point: point}, 3)
	format.PutTableRow(b[format.TableHeaderLen:], frozenHeader.Stream, frozenCheckpoint)
	format.PutTableBegin(b[format.TableHeaderLen+format.TableRowLen:], format.TableBegin{Stream: frozenHeader.Stream, First: 0x1112131415161718})
	format.PutTableBegin(b[format.TableHeaderLen+2*format.TableRowLen:], format.TableBegin{Stream: p0, First: 1})
	format.SealTable(b[:format.TableHeaderLen+3*format.TableRowLen])
	return b
}

var frozenReplicaState = format.ReplicaState{
	Cluster: [16]byte{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16}, Node: 0x0102, Logs: 0x0304,
	Promised: 0x05060708, Candidate: 0x090a, Forming: true, Suspect: true,
}

var frozenCatchupState = format.CatchupState{
	Leader: 0x0102, Epoch: 3, From: format.LogPoint{Epoch: 4, Index: 5}, Target: format.LogPoint{Epoch: 6, Index: 7}, BegunMs: 8, Streams: 9,
	StreamsDone: 10, Records: 11, Bytes: 12, Metadata: true, Windows: true,
}

var p0 = format.StreamID{Kind: format.Messages, Topic: 1, Partition: 0}
