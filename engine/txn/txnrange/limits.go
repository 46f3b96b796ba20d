package txnrange

// pageLimits bounds the size of a journal's pages, the records that hold aborted ranges on disk, and of their cache.
type pageLimits struct {
	// maxLedgerRanges is how many aborted ranges may stay in the ledger before some are moved to pages.
	// maxRangesPerPage bounds the ranges of a page, and maxChildren bounds the earlier pages that it refers to.
	maxLedgerRanges, maxRangesPerPage, maxChildren int
	// A pageWindow is widened until it holds targetWindowRanges ranges, or until targetWindowReads pages have been read
	// for it.
	targetWindowRanges, targetWindowReads int
	// maxCachedWindows bounds the windows in a journal's cache, and maxCachedRanges bounds their total ranges.
	maxCachedRanges, maxCachedWindows int
}

var (
	defaultLimits = pageLimits{
		maxLedgerRanges: 1 << 14, maxRangesPerPage: maxWriteRows, maxChildren: 8, targetWindowRanges: 512,
		targetWindowReads: 16, maxCachedRanges: 1 << 19, maxCachedWindows: 4096,
	}
	// tinyLimits lets a test reach every path with a few dozen aborts.
	tinyLimits = pageLimits{
		maxLedgerRanges: 2, maxRangesPerPage: 3, maxChildren: 2, targetWindowRanges: 2, targetWindowReads: 4,
		maxCachedRanges: 32, maxCachedWindows: 4,
	}
)
