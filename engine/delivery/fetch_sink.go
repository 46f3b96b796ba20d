package delivery

import (
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// frameSink is the logread.Sink of a native connection: it encodes the outcome of a FETCH as frames.
type frameSink struct {
	client port.Client
	frame  *[]byte // the loop's scratch buffer
}

func (d *Loop) frameSinkOf(c port.Client) frameSink { return frameSink{c, &d.responseBuffer} }

func (s frameSink) Finish(req uint64, result logread.Result) {
	s.respond(req, result.AppendOK((*s.frame)[:0]))
}

func (s frameSink) Fail(req uint64, code protocol.ErrorCode, text string) {
	s.respond(req, protocol.AppendErr((*s.frame)[:0], code, protocol.OpFetch, text))
}

func (s frameSink) respond(req uint64, frame []byte) {
	*s.frame = frame
	s.client.Complete(req, frame)
	s.client.Flush()
}

func (s frameSink) Send(from wal.StreamID, records []byte, owner interface{ Release() }) {
	s.client.PushValue(s.encodeRecordsHeader(from, len(records)), records, owner)
}

func (s frameSink) SendFile(from wal.StreamID, f *wal.FileRange) {
	s.client.(port.FileSender).PushFile(s.encodeRecordsHeader(from, int(f.Length)), f.FD, f.Offset, f.Length, f)
}

func (s frameSink) encodeRecordsHeader(from wal.StreamID, length int) []byte {
	m := protocol.Records{TopicID: uint32(from.Topic), Partition: from.Partition}
	*s.frame = m.AppendHeader((*s.frame)[:0], length)
	return *s.frame
}

func (s frameSink) SendsFiles() bool {
	files, ok := s.client.(port.FileSender)
	return ok && files.SendsFiles()
}

func (frameSink) NeedsHeads() bool       { return false }
func (frameSink) ReadsUncommitted() bool { return false }

func (s frameSink) ShrinkOutput(wanted int) int { return port.ShrinkOutput(s.client, wanted) }
func (s frameSink) AdmitOutput(bytes int) bool  { return port.AdmitsOutput(s.client, bytes) }

func (s frameSink) Congested() bool { return s.client.Outstanding() > port.OutboundPause }
