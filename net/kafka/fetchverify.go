package kafka

import (
	"errors"
	"hash/crc32"
	"io"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

const (
	// verificationLifetime is how long after its verification a response may be sent from files. Whatever is still
	// unsent then is copied to memory and verified again.
	verificationLifetime = 100 * time.Millisecond
	// fetchesWithoutSendfile is how many fetches do without sendfile after a consumer was so slow that a response had
	// to be copied from its files. That consumer's batches are then seldom read twice.
	fetchesWithoutSendfile = 32
)

var (
	bodyCRCTable   = crc32.MakeTable(crc32.Castagnoli)
	errFileChanged = errors.New("a batch has changed in its segment since it was verified")
)

// fileVerifier is a connection's state for Options.VerifiedSendfile. While a response is being written, only its
// fetchWriter uses the fileVerifier.
type fileVerifier struct {
	// verifiedUntil is the time until which the latest verified response may be sent from files.
	verifiedUntil time.Time
	// copyingFetchesLeft is how many more fetches must use ordinary reads instead of file ranges.
	copyingFetchesLeft int
}

// allowFileReads lets the reads in parts return ranges of segment files, unless the consumer was slow recently.
func (v *fileVerifier) allowFileReads(parts []partitionFetch) {
	if v.copyingFetchesLeft > 0 {
		v.copyingFetchesLeft--
		return
	}
	for i := range parts {
		parts[i].read.AllowFile, parts[i].read.VerifyFile = true, true
	}
}

// verify checks the file ranges of a complete response, including those that were read ahead. It discards the batches
// of each partition that has a damaged range, and then returns false. The caller must read those partitions again,
// which makes the engine report the damage.
func (v *fileVerifier) verify(g *responseBuilder) (intact bool) {
	v.verifiedUntil, intact = time.Now().Add(verificationLifetime), true
	for i := range g.partitionFetches {
		p := &g.partitionFetches[i]
		if p.hasFiles() && slices.ContainsFunc(p.batches.fileRanges, func(f fileRange) bool { return !f.Verify() }) {
			g.discardBatches(p)
			intact = false
		}
	}
	if !intact {
		for i := range g.partitionFetches {
			g.partitionFetches[i].read.AllowFile = false // no file may join the response unverified
		}
	}
	return intact
}

// discardBatches takes p's batches out of the response.
func (g *responseBuilder) discardBatches(p *partitionFetch) {
	g.batchBytes -= p.batches.Len()
	g.limitReached = false
	p.batches.release()
	p.batches, p.read.From, p.bytesLeft = nil, p.firstSequence, p.maxBytes
	p.atEnd, p.emptyReadCount = false, 0
}

// copyVerified reads a batch body from its file into memory, and verifies its checksum.
func copyVerified(p *record.Piece) ([]byte, error) {
	body := make([]byte, p.FileLen)
	for done := 0; done < len(body); {
		switch n, err := unix.Pread(p.FD, body[done:], p.FileOffset+int64(done)); {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return nil, err
		case n == 0:
			return nil, io.ErrUnexpectedEOF
		default:
			done += n
		}
	}
	if crc32.Checksum(body, bodyCRCTable) != p.Checksum {
		return nil, errFileChanged
	}
	return body, nil
}
