// Package volume checks that the shard directories of a data directory belong together. Each of them can be a mount
// point, so it can be missing, in another's place, another broker's, or an old copy.
//
// Every shard directory, and its journal's directory, holds a stamp: a file whose name says what the directory is
// and which start of the broker used it last.
//
//	volume-<shard>-of-<shards>-<owner>-<start>[-<next start>]
//
// The owner is chosen when a data directory is first stamped. A start is a counter and a random number, so copies of a
// data directory differ once either has been started. A name is replaced atomically and takes no data block. The
// content is never read.
//
// Directories belong together if one start is in all their stamps. A shard directory with data and no stamp has the
// zero start. Renew keeps that true wherever it is interrupted: it first adds the next start to every stamp, and only
// then removes the previous one from any.
//
// A broker calls Read and Check before it writes, Adopt before recovery, and Renew between recovery and its first
// request. A start that fails in recovery therefore does not outdate a copy of a directory.
package volume
