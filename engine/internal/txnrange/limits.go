package txnrange

// pageLimits are the sizes that shape a journal's pages.
type pageLimits struct {
	// resident is how many aborted ranges stay in the ledger. pageRanges and fanOut bound what a page holds.
	resident, pageRanges, fanOut int
	// A window is widened until it has windowRanges or has taken windowReads.
	windowRanges, windowReads int
	// cacheRanges and cacheWindows bound the windows in memory.
	cacheRanges, cacheWindows int
}

var (
	usualLimits = pageLimits{
		resident: 1 << 14, pageRanges: writeRows, fanOut: 8, windowRanges: 512, windowReads: 16,
		cacheRanges: 1 << 19, cacheWindows: 4096,
	}
	// tinyLimits lets a test reach every path with a few dozen aborts.
	tinyLimits = pageLimits{
		resident: 2, pageRanges: 3, fanOut: 2, windowRanges: 2, windowReads: 4, cacheRanges: 32, cacheWindows: 4,
	}
)
