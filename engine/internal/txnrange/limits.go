package txnrange

// pageLimits bounds the size of a journal's pages and of their cache.
type pageLimits struct {
	// ledgerRanges is how many aborted ranges may stay in the ledger. pageRanges and fanOut bound the ranges and the
	// children of a page.
	ledgerRanges, pageRanges, fanOut int
	// A window is widened until it holds windowRanges ranges, or windowReads pages have been read.
	windowRanges, windowReads int
	// cacheRanges and cacheWindows bound the windows in memory.
	cacheRanges, cacheWindows int
}

var (
	defaultLimits = pageLimits{
		ledgerRanges: 1 << 14, pageRanges: maxWriteRows, fanOut: 8, windowRanges: 512, windowReads: 16,
		cacheRanges: 1 << 19, cacheWindows: 4096,
	}
	// tinyLimits lets a test reach every path with a few dozen aborts.
	tinyLimits = pageLimits{
		ledgerRanges: 2, pageRanges: 3, fanOut: 2, windowRanges: 2, windowReads: 4, cacheRanges: 32, cacheWindows: 4,
	}
)
