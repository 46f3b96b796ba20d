package kafka

import (
	"cmp"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

const (
	// fetchPollInterval is how often a waiting Fetch tries again while a quota throttles it, or the engine has refused
	// a read or a watch.
	fetchPollInterval = 10 * time.Millisecond
	// maxReadBytes bounds the size of one read from the engine. The read's first record may exceed it.
	maxReadBytes = 1 << 20
	// minProbedPartitions is the number of unread partitions from which skipIdlePartitions is worth its round trip.
	minProbedPartitions = 16
	// readCommitted is the isolation level that hides open and aborted transactions.
	readCommitted = 1
)

var encoderPool = sync.Pool{New: func() any { return new(record.Encoder) }}

// fetcher is a connection's state for Fetch.
//
// A Fetch's reads do not wait for new messages. When a partition has no more, the fetcher sets a watch on it, which
// signals when the partition changes.
type fetcher struct {
	watches          watchSet
	sentRanges       unverifiedSentRanges
	fileVerifier     fileVerifier
	pendingReads     engineWaitGroup
	memoryRequest    memoryRequest
	oversized        oversizedBatches
	referrals        followerReferrals
	followerFetch    followerFetch
	incrementalFetch incrementalFetch
	plan             fetchPlan
	skipTimer        skipTimer
	sendTimer        sendTimer
	// Both are in the budget for waiting. waitingMemory is for the current Fetch, once that has waited. notesMemory is
	// for sentRanges, oversized and referrals.
	waitingMemory, notesMemory reservation
	// hasUsedSendfile is set once any response on this connection has had batches to send directly from segment files.
	hasUsedSendfile atomic.Bool
	responseBuilder
}

// responseBuilder collects the results of one Fetch response.
type responseBuilder struct {
	// partitionFetches has the read state of the partitions that are read.
	partitionFetches []partitionFetch
	// reportedResults has the partitions of the finished response, whose topics point into it.
	reportedResults []kmsg.FetchResponseTopicPartition
	// batchBytes is the total size of the batches added so far. The response should have between minBytes and maxBytes
	// of them. reservedMemory is their reservation in the memory budget.
	batchBytes, minBytes, maxBytes int
	reservedMemory                 reservation
	// missingBytes is the memory that the latest reads lacked for a first batch, or 0.
	missingBytes     int
	respondNow       bool
	shareFetchBuffer *[]byte // the records of a ShareFetch, or nil
	// limitReached is set once a batch has not fitted within maxBytes, or skipping gaps has taken too long.
	limitReached bool
	// hasWaited is set once the Fetch has waited for records.
	hasWaited bool
}

// partitionFetch is the state of reading one partition for a Fetch.
type partitionFetch struct {
	partition *sessionPartition                 // nil in a read-ahead
	result    *kmsg.FetchResponseTopicPartition // borrowed; see fetchPlan.finish
	read      engine.Read                       // From is the next sequence wanted
	batches   *batchList                        // nil until the partition has batches
	// firstSequence and maxBytes come from the request.
	firstSequence uint64
	maxBytes      int
	// lastFetchedEpoch is the leader epoch of the last record that the client has, or negative.
	lastFetchedEpoch int32
	// bytesLeft is how many more bytes of this partition the response may take. It is 0 once the partition is not to be
	// read any more.
	bytesLeft int
	// atEnd is set once the partition has been read to its end.
	atEnd bool
	watch *partitionWatch // nil until the partition needs a watch
	// emptyReadCount counts the consecutive reads that have returned only aborted or compacted messages.
	emptyReadCount int
}

// partitionFetchParams holds a Fetch request's parameters for one partition.
type partitionFetchParams struct {
	offset                                             int64
	partition, maxBytes, leaderEpoch, lastFetchedEpoch int32
}

func fetchParamsOf(p *kmsg.FetchRequestTopicPartition) partitionFetchParams {
	return partitionFetchParams{
		offset: p.FetchOffset, partition: p.Partition, maxBytes: p.PartitionMaxBytes,
		leaderEpoch: p.CurrentLeaderEpoch, lastFetchedEpoch: p.LastFetchedEpoch,
	}
}

// engineWaitGroup waits until the engine has finished a set of requests. These are reads, or the empty appends that
// isBeyondEnd sends.
type engineWaitGroup struct{ sync.WaitGroup }

func (g *engineWaitGroup) ReadDone(*engine.Read) { g.Done() }
func (g *engineWaitGroup) Appended(*port.Append) { g.Done() }

func (c *conn) fetch(req *kmsg.FetchRequest) kmsg.Response {
	f, resp := &c.fetcher, kmsg.NewPtrFetchResponse()
	mergeFetchRepeats(req)
	f.followerFetch.begin(c, req)
	resp.ErrorCode = f.incrementalFetch.begin(c, req)
	empty := len(req.Topics) == 0 && (isFullFetch(req) || f.incrementalFetch.session == nil)
	if resp.ErrorCode != 0 || empty {
		f.incrementalFetch.finish(c, resp)
		return resp
	}
	f.prepare(c, req)
	f.plan.begin(c, req)
	if lookups := c.s.groupCoordinator.Lookups; lookups.Awaits(&c.Call) {
		reportFetchOffsets(c, lookups)
	}
	f.referrals.referToFollowers(c, req.Rack)
	c.allowFileReads()
	f.shrinkToAllowance(req.MaxBytes)
	c.useReadAhead()
	f.sendTimer.beginFetch(req.MinBytes, req.MaxWaitMillis)
	deadline := time.Now().Add(min(time.Duration(req.MaxWaitMillis)*time.Millisecond, maxFetchWait))
	for {
		throttle := c.Session.ConsumeDelay()
		stalled := throttle > 0 || !c.readAvailable()
		f.reservedMemory.settle(f.batchBytes)
		f.requestMissingMemory(c)
		f.sendTimer.noteAttempt(throttle > 0, f.missingBytes > 0)
		ready := f.respondNow || f.batchBytes >= f.minBytes || (f.batchBytes > 0 && (stalled || f.isFull()))
		// A grant of memory wakes the Fetch, so it need not poll for that.
		if ready || !c.awaitRecords(req, deadline, stalled && !f.memoryRequest.isPending()) {
			break
		}
		f.sendTimer.noteWait(c)
		f.plan.resume(c, req)
		f.shrinkToAllowance(req.MaxBytes)
	}
	f.sendTimer.endReads(f.hasWaited)
	c.finishFileReads()
	c.probePartitions(f.unreadPartitions())
	f.followerFetch.finish(c)
	if mayWait(req) {
		f.watches.watchIdlePartitions(c, f.partitionFetches)
	}
	f.reportedResults = f.plan.finish(resp, f.partitionFetches)
	f.incrementalFetch.finish(c, resp)
	f.settleKeptMemory()
	c.Session.ChargeConsume(f.batchBytes)
	c.s.counters.fetchedBytes.Add(uint64(f.batchBytes))
	return resp
}

// mayWait reports whether a Fetch is willing to wait for records. Only such a request may skip reading a partition
// whose watch has not fired. A watch can fire slightly after a new message is acknowledged, so a request that does not
// wait would miss that message.
func mayWait(req *kmsg.FetchRequest) bool { return req.MaxWaitMillis > 0 && req.MinBytes > 0 }

// prepare sets f up for a request.
func (f *fetcher) prepare(c *conn, req *kmsg.FetchRequest) {
	if f.sentRanges == nil {
		f.watches = watchSet{byPartition: map[partitionKey]*partitionWatch{}, wake: make(chan struct{}, 1)}
		f.sentRanges, f.oversized = unverifiedSentRanges{}, oversizedBatches{}
		waiting := c.accounts[forWaiting]
		f.watches.memory.account, f.waitingMemory.account, f.notesMemory.account = waiting, waiting, waiting
	}
	f.minBytes, f.reservedMemory.account = int(req.MinBytes), c.accounts[forFetch]
}

func countPartitions(req *kmsg.FetchRequest) (n int) {
	for _, t := range req.Topics {
		n += len(t.Partitions)
	}
	return n
}

func (p *partitionFetch) hasRecords() bool { return p.batches != nil && p.batches.Len() > 0 }

// isIdle reports whether p has neither an error nor anything to read.
func (p *partitionFetch) isIdle() bool {
	return p.atEnd && p.bytesLeft > 0 && p.read.From == p.firstSequence
}

func (p *partitionFetch) key() partitionKey { return partitionKeyOf(p.read.Topic, p.read.Partition) }

// unreadPartitions returns the partitions that have neither offsets nor an error yet.
func (g *responseBuilder) unreadPartitions() (unread []*partitionFetch) {
	for i := range g.partitionFetches {
		if p := &g.partitionFetches[i]; p.result.ErrorCode == 0 && p.result.HighWatermark < 0 {
			unread = append(unread, p)
		}
	}
	return unread
}

// skipIdlePartitions finds, in one round trip, the unread partitions that have nothing to read. It reports whether
// there were any. An ordinary read needs memory for its records, so in a crowd each partition would take its own turn.
func (c *conn) skipIdlePartitions() (found bool) {
	unread := c.fetcher.unreadPartitions()
	if len(unread) < minProbedPartitions {
		return false
	}
	c.probePartitions(unread)
	for _, p := range unread {
		p.atEnd = p.bytesLeft > 0 && p.read.From == p.read.Result.Last+1
		found = found || p.atEnd
	}
	return found
}

// probePartitions fills in the log offsets of some unread partitions, and checks the consumer's position in each. So
// even a full response lets the consumer compute its lag, and reports an offset that is out of range.
func (c *conn) probePartitions(unread []*partitionFetch) {
	c.readLogOffsets(unread)
	for _, p := range unread {
		p.read.From = p.firstSequence
		if code := c.checkPosition(p); code != 0 {
			c.fetcher.failPartition(p, code)
		}
	}
}

// failPartition stops reading p. If p already has records, the error is left to the next request.
func (g *responseBuilder) failPartition(p *partitionFetch, code int16) {
	p.bytesLeft = 0
	if !p.hasRecords() {
		p.result.ErrorCode, g.respondNow = code, true
	}
}

// readLogOffsets reads where the partitions begin and end, without any records. It overwrites each part's read.From.
func (c *conn) readLogOffsets(parts []*partitionFetch) {
	for _, p := range parts {
		p.read.From = sequencePastAnyEnd
	}
	c.readAllAndWait(parts)
}

// setResultOffsets copies the high watermark, last stable offset and log start offset from p's read to its result.
func (p *partitionFetch) setResultOffsets() {
	r := &p.read
	p.result.HighWatermark, p.result.LastStableOffset = int64(r.Extent.End), int64(r.Extent.Stable)
	p.result.LogStartOffset = int64(r.Result.Oldest) - 1
}

// readAllAndWait performs the reads of some partitions at once, and waits for them.
func (c *conn) readAllAndWait(parts []*partitionFetch) {
	c.fetcher.pendingReads.Add(len(parts))
	for _, p := range parts {
		c.ensureIngress().Read(&p.read)
	}
	c.flushAndAwaitReads(&c.fetcher.pendingReads)
}

// isFull reports whether the response, or any one partition in it, has reached its size limit. Batches are sent whole,
// so a full response may still be below the request's minimum size. It is sent anyway, because waiting for other
// partitions would slow down a consumer that has a backlog.
func (f *fetcher) isFull() bool {
	for i := range f.partitionFetches {
		if f.partitionFetches[i].bytesLeft == 0 {
			return true
		}
	}
	return f.batchBytes >= f.maxBytes
}

// readAvailable reads until the response is full, or every partition is full or at its end. It returns false if the
// memory budget is exhausted or the reads make no progress.
func (c *conn) readAvailable() bool {
	f := &c.fetcher
	f.missingBytes = 0
	f.skipTimer.reset()
	for f.batchBytes < f.maxBytes && !f.limitReached {
		parts, left := f.planReads()
		if len(parts) == 0 {
			break
		}
		if !f.reserveAtLeast(f.maxBytes - left) {
			if c.skipIdlePartitions() {
				continue
			}
			if f.batchBytes == 0 {
				f.missingBytes = min(f.maxBytes-left, maxLightConnBytes) // enough to read the first batch
			}
			return false
		}
		before := f.batchBytes
		if !c.readPartitions(parts) || f.missingBytes > 0 {
			return false
		}
		if f.batchBytes == before && len(parts) < minProbedPartitions {
			c.skipIdlePartitions()
		}
	}
	return true
}

// planReads chooses the partitions to read next and sets the size of each read, so that the results could all fit in
// the response. The result named left is the space that would remain in the response after those reads.
func (f *fetcher) planReads() (parts []*partitionFetch, left int) {
	left = f.maxBytes - f.batchBytes
	for i := 0; i < len(f.partitionFetches) && left > 0; i++ {
		p := &f.partitionFetches[i]
		if p.bytesLeft == 0 || p.atEnd {
			continue
		}
		tooLittle, oversized := f.oversized.lookUp(p)
		switch {
		case oversized && f.batchBytes > 0 && min(p.bytesLeft, f.maxBytes-f.batchBytes) <= tooLittle:
			p.bytesLeft = 0
		case oversized && len(parts) > 0:
			return parts, left // whether this batch can be sent depends on the results of the earlier reads
		default:
			p.read.MaxBytes = min(p.bytesLeft, left, maxReadBytes)
			parts, left = append(parts, p), left-p.read.MaxBytes
		}
	}
	return parts, left
}

// readPartitions reads some partitions concurrently into the response, and reports whether any made progress.
func (c *conn) readPartitions(parts []*partitionFetch) (progress bool) {
	f := &c.fetcher
	c.readAllAndWait(parts)
	encoder := encoderPool.Get().(*record.Encoder)
	defer encoderPool.Put(encoder)
	for _, p := range parts {
		from, allowed := p.read.From, p.read.AllowFile
		if code := c.addReadResult(p, encoder); code != 0 {
			f.failPartition(p, code)
		}
		f.sendTimer.noteRead(p, from, f.hasWaited)
		p.read.Release()
		progress = progress || p.bytesLeft == 0 || p.atEnd || p.read.From > from || p.read.AllowFile != allowed
	}
	f.reservedMemory.settle(f.batchBytes)
	return progress
}

// checkPosition copies the log offsets from p's read to its result, and returns an error code if the read failed or its
// position is outside the log. A consumer that sent its last epoch is told where to truncate instead.
func (c *conn) checkPosition(p *partitionFetch) int16 {
	f, r := &c.fetcher, &p.read
	if r.Code != 0 {
		return readErrorCode(r.Code)
	}
	p.setResultOffsets()
	if r.Follower && (r.Result.Oldest > r.From || r.From > r.Extent.End+1) {
		return api.ErrNotLeaderOrFollower // only the leader can tell that an offset is out of range
	}
	if r.Result.Oldest > r.From || (r.From > r.Extent.End+1 && c.isBeyondEnd(r.Topic, r.Partition, r.From)) {
		if !c.stillLeads() {
			return api.ErrNotLeaderOrFollower
		}
		if p.lastFetchedEpoch < 0 || r.Result.Oldest > r.From {
			return api.ErrOffsetOutOfRange
		}
		// The client has read past the end of the log. Tell it at once where to truncate.
		end, code := truncationPoint(c, r, uint32(p.lastFetchedEpoch))
		if code != 0 {
			return code
		}
		p.result.DivergingEpoch.Epoch, p.result.DivergingEpoch.EndOffset = p.lastFetchedEpoch, end
		p.bytesLeft, f.respondNow = 0, true
	}
	return 0
}

// addReadResult adds the result of p's read to the response, or returns an error code.
func (c *conn) addReadResult(p *partitionFetch, encoder *record.Encoder) int16 {
	if code := c.checkPosition(p); code != 0 {
		return code
	}
	r := &p.read
	if len(r.Records) > 0 || r.File != nil {
		if err := c.addBatches(p, encoder); err != nil {
			return api.ErrKafkaStorageError
		}
	} else if r.Result.Next > r.From {
		c.skipGap(p)
	}
	p.atEnd = r.From > r.Result.Last
	return 0
}

// addBatches encodes as much of p's read as fits in the response.
func (c *conn) addBatches(p *partitionFetch, encoder *record.Encoder) (err error) {
	f, r := &c.fetcher, &p.read
	encoder.TopicUsesAppendTime, encoder.LeaderEpochBase = usesAppendTime(r.Topic), c.LeaderEpochBase()
	space, force := min(p.bytesLeft, f.maxBytes-f.batchBytes), f.batchBytes == 0
	// A read returns its first record whole, so it can be larger than what was reserved for it.
	size := max(len(r.Records), encoder.ExpandedLen(r.Records))
	if r.File != nil {
		size = int(r.File.Length)
	}
	if !force {
		size = min(size, space)
	}
	if !f.reserveAtLeast(f.batchBytes + size) {
		if force {
			f.missingBytes = cmp.Or(f.missingBytes, size)
		}
		return nil
	}
	if p.batches == nil {
		p.batches = newBatchList(&c.s.memory.borrowedReadCount)
	}
	var next uint64
	before := p.batches.Len()
	limit := before + space
	if r.File == nil {
		next, err = p.batches.add(encoder, r, limit, force, c.maxBorrowedReads())
	} else {
		next, r.AllowFile = p.batches.addFile(encoder, r, limit, force)
		if !r.AllowFile {
			return nil // the next read returns the records in memory
		}
	}
	if err != nil {
		return err
	}
	added, cut := p.batches.Len()-before, next < r.Result.Next
	if cut && !p.hasRecords() {
		f.oversized.record(p, limit)
		c.s.counters.droppedReads.Add(1)
	}
	f.limitReached = f.limitReached || (cut && f.maxBytes-f.batchBytes < p.bytesLeft)
	r.From, f.batchBytes, p.emptyReadCount = next, f.batchBytes+added, 0
	p.bytesLeft = max(p.bytesLeft-added, 0)
	// Stop reading a partition with a backlog if less space is left than the last read took. Another read would
	// probably return a record that does not fit.
	if cut || (p.bytesLeft < added && next <= r.Result.Last && f.batchBytes >= f.minBytes) {
		p.bytesLeft = 0
	}
	return nil
}

// isPlaintext reports whether responses are written straight to the socket, which is so without TLS.
func (c *conn) isPlaintext() bool { return c.netConn == net.Conn(c.tcp) }

// maxBorrowedReads returns how many of the engine's read buffers the whole listener may hold, if this connection is to
// borrow another instead of copying it. It returns 0 for a TLS connection. A buffer is taken back from a slow consumer
// by a write timeout (see borrowTimeout), and a TLS connection cannot continue after one.
func (c *conn) maxBorrowedReads() int {
	if !c.isPlaintext() {
		return 0
	}
	return c.View.Engine.MaxKeptReads()
}

// isBeyondEnd reports whether a sequence is greater than the next one that the partition will assign. It asks the
// shard, because producers may already have been told of offsets that reads do not return yet.
func (c *conn) isBeyondEnd(t *port.Topic, partition uint16, sequence uint64) bool {
	var g engineWaitGroup
	g.Add(1)
	// An append without a batch stores nothing, and only reports the partition's last sequences.
	probe := port.Append{Topic: t, Partition: partition, Sink: &g}
	c.ensureIngress().Append(&probe)
	c.flushIngress()
	g.Wait()
	return probe.Code != 0 || sequence > probe.Last+1
}

// awaitRecords waits until a watch fires, memory is granted, or it is time to try again. If poll is set, it waits at
// most fetchPollInterval. It returns true if the caller should read again, and false if it should respond.
func (c *conn) awaitRecords(req *kmsg.FetchRequest, deadline time.Time, poll bool) bool {
	f := &c.fetcher
	wait := f.followerFetch.limitWait(c, time.Until(deadline))
	if wait <= 0 {
		return false
	}
	f.hasWaited = true
	f.copyBorrowed()
	mayWaitLong := true
	for i := range f.partitionFetches {
		if p := &f.partitionFetches[i]; p.atEnd && p.bytesLeft > 0 {
			maxSleep, lacksMemory := f.watches.arm(c, p)
			wait, mayWaitLong = min(wait, maxSleep), mayWaitLong && !lacksMemory
		}
	}
	c.flushIngress()
	f.plan.parkIdle(&f.responseBuilder)
	// A Fetch that lacks watches stays out of the budget for waiting, where it would take the space of many watches.
	mayWaitLong = mayWaitLong && c.chargeAsWaiting(waitingFetchBytes+len(req.Rack)+f.plan.bytes())
	if !mayWaitLong {
		c.accounts[forWaiting].Budget().Share().NoteShortage()
		c.shrinkRequestMemory(f.plan.bytes())
	}
	if !mayWaitLong || f.batchBytes > 0 {
		wait = min(wait, crowdedFetchWait)
	}
	if poll {
		wait = min(wait, fetchPollInterval)
	}
	timer := getTimer(wait)
	defer putTimer(timer)
	select {
	case <-f.watches.wake:
	case <-timer.C:
		if !mayWaitLong {
			return false
		}
	case <-c.Context.Done():
		return false
	}
	for i := range f.partitionFetches {
		if p := &f.partitionFetches[i]; p.atEnd && p.bytesLeft > 0 && !p.watch.isArmed() {
			// A grant may have been withdrawn during the wait. The next request reports it.
			if !c.Session.Allowed(access.Need{Action: access.Read, Topic: p.read.Topic.Name}) {
				return false
			}
			p.atEnd = false
		}
	}
	return true
}

// copyBorrowed copies the batch bodies that are still in the engine's memory, and releases that memory. It is called
// before a wait, because the client chooses the length of the wait and could otherwise hold that memory for long.
func (g *responseBuilder) copyBorrowed() {
	for i := range g.partitionFetches {
		if b := g.partitionFetches[i].batches; b != nil {
			b.copyBorrowed()
		}
	}
}

// release frees the memory of a response that has been written.
func (g *responseBuilder) release() {
	for i := range g.partitionFetches {
		if b := g.partitionFetches[i].batches; b != nil {
			b.release()
		}
	}
	if g.shareFetchBuffer != nil {
		putBuffer(g.shareFetchBuffer)
		g.shareFetchBuffer = nil
	}
	clear(g.partitionFetches)
	resultLists.put(g.reportedResults)
	g.reportedResults = nil
	g.reservedMemory.release()
	g.partitionFetches = shrinkFetchList(g.partitionFetches[:0])
	g.batchBytes, g.missingBytes, g.respondNow, g.limitReached = 0, 0, false, false
	g.hasWaited = false
}
