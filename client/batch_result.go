package client

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"sync"
)

// BatchResult has the outcome of each record of a SendBatch. It may be kept.
type BatchResult struct {
	count               int
	positions           []recordPosition // the position of each record; nil if all records went to one partition
	firstRecordPosition recordPosition   // the position of record 0, if positions is nil
	tags                []uint64         // the Record.Tag of each record; nil if all are 0
	resultRanges        *resultRangeList
}

// Len returns the number of records.
func (r BatchResult) Len() int { return r.count }

// At returns what Send would have returned for record i. It panics unless 0 <= i < Len.
func (r BatchResult) At(i int) (Result, error) {
	if i < 0 || i >= r.count {
		panic(fmt.Sprintf("client: index %d is out of range for a batch of %d records", i, r.count))
	}
	at := r.firstRecordPosition + recordPosition(i)
	if r.positions != nil {
		at = r.positions[i]
	}
	run := r.resultRanges.find(at)
	result := run.result
	if result.Sequence != 0 {
		result.Sequence += uint64(at - run.first)
	}
	if r.tags != nil {
		result.Tag = r.tags[i]
	}
	return result, run.err
}

// recordPosition identifies a record of a batch by its partition, in the top 16 bits, and its index among the batch's
// records for that partition.
type recordPosition uint64

const positionIndexBits = 48

func firstRecordPositionOf(part *producerPartition) recordPosition {
	return recordPosition(part.globalID) << positionIndexBits
}

func (p recordPosition) partition() int { return int(p >> positionIndexBits) }

// resultRange is the outcome of consecutive records that were sent in one frame. It covers the positions from first up
// to the start of the next resultRange.
type resultRange struct {
	first  recordPosition
	result Result
	err    error
}

// resultRangeList holds a batch's results. They are sorted on the first search, because most callers need only the
// error.
type resultRangeList struct {
	list     []resultRange
	sortOnce sync.Once
}

func (r *resultRangeList) find(at recordPosition) *resultRange {
	r.sortOnce.Do(func() {
		slices.SortFunc(r.list, func(a, b resultRange) int { return cmp.Compare(a.first, b.first) })
	})
	return &r.list[sort.Search(len(r.list), func(i int) bool { return r.list[i].first > at })-1]
}

// sendBatchCall collects the results of one SendBatch. The Producer's lock guards it until the last result has arrived.
type sendBatchCall struct {
	result               BatchResult
	remainingRecordCount int // records without a result
	failedRecordCount    int
	onDone               func(BatchResult, error)
}

// addResults records the outcome of count records, and reports whether every record now has its result.
func (c *sendBatchCall) addResults(first recordPosition, count int, r Result, err error) bool {
	r.Tag = 0
	c.result.resultRanges.list = append(c.result.resultRanges.list, resultRange{first, r, err})
	if err != nil {
		c.failedRecordCount += count
	}
	c.remainingRecordCount -= count
	return c.remainingRecordCount == 0
}

// finish passes the batch's result to the application's callback. Its arguments are ignored; they exist so that it can
// serve as completion.callback.
func (c *sendBatchCall) finish(Result, error) {
	var err error
	for i := 0; c.failedRecordCount > 0 && err == nil; i++ {
		if _, err = c.result.At(i); err != nil {
			err = fmt.Errorf("%d of %d records failed, beginning with record %d: %w",
				c.failedRecordCount, c.result.count, i, err)
		}
	}
	c.onDone(c.result, err)
}
