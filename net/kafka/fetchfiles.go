package kafka

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
)

// unverifiedSentRanges has, for each partition, the last range of batches that a connection sent directly from segment
// files. An entry is removed when the consumer fetches past it. It is used with Options.Sendfile.
//
// With that option, only the consumer verifies the batches. If it finds a wrong checksum, it fetches them again or
// disconnects. In both cases the broker then reads them in the ordinary way, which verifies the file and reports the
// damage.
type unverifiedSentRanges map[partitionKey]sentRange

// sentRange is the sequences from first up to, but not including, end.
type sentRange struct {
	topic      *port.Topic
	first, end uint64
}

// maxSentRanges bounds the entries of a connection's unverifiedSentRanges, which would otherwise keep every partition
// that the connection has stopped reading.
const maxSentRanges = 4096

// allowFileReads lets the engine answer the current Fetch's reads with ranges of segment files instead of records in
// memory, if the connection can use sendfile.
func (c *conn) allowFileReads() {
	f := &c.fetcher
	switch {
	case !c.s.sendfileEnabled.Load() || !c.isPlaintext():
	case !c.s.opts.Sendfile:
		f.fileVerifier.allowFileReads(f.partitionFetches)
	case !f.followerFetch.serving: // verifySentFiles needs the leader
		f.sentRanges.allowFileReads(f.partitionFetches)
	}
}

// finishFileReads verifies the file ranges of a complete response, and reads a partition again if its range is damaged.
// With Options.Sendfile, it only records the ranges, and leaves verifying to the consumer.
func (c *conn) finishFileReads() {
	f := &c.fetcher
	if !slices.ContainsFunc(f.partitionFetches, func(p partitionFetch) bool { return p.hasFiles() }) {
		return
	}
	f.hasUsedSendfile.Store(true)
	if c.s.opts.Sendfile {
		f.sentRanges.recordSent(f.partitionFetches)
		return
	}
	c.readWaitTicks.start() // verifying may block on the disk, depending on the file system
	intact := f.fileVerifier.verify(&f.responseBuilder)
	c.readWaitTicks.stop()
	if !intact {
		c.s.counters.sendfileFallbacks.Add(1)
		c.readAvailable()
	}
}

func (p *partitionFetch) hasFiles() bool { return p.batches != nil && len(p.batches.fileRanges) > 0 }

// allowFileReads lets each partition's read return a file range, unless the consumer is fetching batches that it was
// already sent from a file.
func (s unverifiedSentRanges) allowFileReads(parts []partitionFetch) {
	for i := range parts {
		p := &parts[i]
		p.read.AllowFile = p.firstSequence >= s[p.key()].end
		if p.read.AllowFile {
			delete(s, p.key())
		}
	}
}

func (s unverifiedSentRanges) recordSent(parts []partitionFetch) {
	for i := range parts {
		if p := &parts[i]; p.hasFiles() {
			if len(s) >= maxSentRanges {
				clear(s)
			}
			s[p.key()] = sentRange{p.read.Topic, p.firstSequence, p.batches.fileEndSequence}
		}
	}
}

// verifySentFiles runs when a connection has ended. It reads the batches that were last sent from files once more and
// discards them, so that the engine reports any damage that may have made the consumer disconnect.
func (c *conn) verifySentFiles() {
	f := &c.fetcher
	for key, sent := range f.sentRanges {
		p := partitionFetch{read: engine.Read{
			Topic: sent.topic, Partition: key.partition, From: sent.first, MaxBytes: maxReadBytes,
			Sink: &f.pendingReads,
		}}
		for r := &p.read; r.From < sent.end; r.From = r.Result.Next {
			c.View = c.s.opts.Broker.View()
			if c.View.Engine == nil || c.Context.Err() != nil {
				return
			}
			c.readAllAndWait([]*partitionFetch{&p})
			r.Release()
			if r.Code != 0 || r.Result.Next <= r.From {
				break
			}
		}
	}
}
