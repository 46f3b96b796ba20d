package ring

// Kind is the type of a disk operation.
type Kind uint8

// Data operations (Read to Sync) go through io_uring if it is available. The others are file-system operations, which
// are rare and may block for a long time. Except for Cached and Uncache, they run on a small pool of worker goroutines
// with either backend. Their Done still runs on the owner's goroutine.
const (
	// Read fills Buf from Off. N is smaller than len(Buf) only where the file ends.
	Read Kind = iota + 1
	// Write writes all of Buf at Off, continuing after a short write. The data is not yet durable when it completes.
	Write
	// WriteSync is Write whose data (and the metadata needed to read it) is durable on completion (RWF_DSYNC).
	WriteSync
	// Sync is fdatasync of FD.
	Sync
	// Open opens Path with Flags; the result is FD.
	Open
	// Close closes FD.
	Close
	// Allocate is fallocate(FD, Off, Size): blocks are reserved, the file grows to at least Off+Size.
	Allocate
	// Truncate sets the file's length to Size.
	Truncate
	// Rename moves Path to Path2, replacing it.
	Rename
	// Remove unlinks Path (a file or an empty directory). A missing path is an error (fs.ErrNotExist).
	Remove
	// Mkdir creates Path and its missing parents (mode 0o750). If Path2 names one of the parents, that one must exist.
	Mkdir
	// SyncDir makes the directory entries of Path durable.
	SyncDir
	// ReadDir lists Path into Names (sorted, no "." or "..").
	ReadDir
	// Stat sets Size to the length of Path, or of FD where Path is empty.
	Stat
	// Cached sets Size to how many of the Size bytes of FD at Off are in the page cache. It reports all of them if the
	// kernel cannot say. With cachestat (Linux 6.5, not on overlayfs) it does so too if any are dirty, and runs on the
	// owner's thread inside the next Poll or Wait, without blocking.
	Cached
	// Uncache asks the kernel to evict Size bytes of FD at Off from the page cache, or everything from Off if Size is
	// 0. Dirty and partly covered pages stay, and the kernel may ignore the request. It runs in order with the
	// Buffered writes.
	Uncache
	// StatFS sets Size to the bytes available to an unprivileged writer on the file system that holds Path.
	StatFS
	// Link creates Path2, which must not exist, as a hard link to Path.
	Link
	// Freeable sets Size to the bytes that removing Path would free: the length of a regular file with one link, and
	// otherwise 0.
	Freeable
	// Shrink durably truncates Path to Size, a multiple of MinShrinkAlignment. It fails, and changes nothing, if the
	// file has another link, is open or mapped in any process, or if the kernel cannot tell.
	Shrink
)

// OpenFlags selects how Open opens a file. A file is always opened for reading and writing unless ReadOnly is set.
type OpenFlags uint8

const (
	// ReadOnly opens without write permission.
	ReadOnly OpenFlags = 1 << iota
	// Create creates a missing file (mode 0o640).
	Create
	// Exclusive, with Create, fails with fs.ErrExist where the file exists.
	Exclusive
	// Direct asks for O_DIRECT. The address and length of Buf, and Off, must then be multiples of BlockSize in every
	// Read and Write. If the file system refuses O_DIRECT, the file is opened without it and Op.Direct is false.
	Direct
	// InPlace, with Create, turns copy-on-write off for an empty file where the file system can (btrfs), so that
	// overwriting it needs no free space. It is a hint and never makes Open fail.
	InPlace
)

// BlockSize is the alignment in bytes of direct I/O, of slabs and of journal rounds.
const BlockSize = 4096

// Op is one disk operation. The caller allocates it, fills it in and submits it. From Submit until Done, the Op and its
// Buf belong to the ring and must not be touched; after that they may be reused. Buf of a data operation must be
// off-heap memory (a Slab), because the kernel accesses it without the garbage collector's knowledge.
type Op struct {
	Kind  Kind
	Flags OpenFlags
	// FD is the descriptor of the file to operate on. Open stores its result here.
	FD int
	// Off is the byte offset in the file.
	Off int64
	// Size is a length in bytes. Allocate, Truncate, Shrink, Cached and Uncache read it. Stat, StatFS, Freeable and
	// Cached store their result in it.
	Size int64
	Buf  []byte
	// Inline runs a data operation as a blocking system call on the owner's thread, inside the next Poll or Wait. For a
	// small flush that the owner would wait for anyway, this is faster than io_uring, which involves two more threads:
	// the kernel worker that flushes and the one that wakes the owner.
	Inline bool
	// MayBlock lets io_uring begin a write on the owner's thread, which saves the hop to a kernel worker. That thread
	// can then wait for a stopped device, for example while ext4 updates the file's modification time.
	MayBlock bool
	// Buffered marks a Write to a file without O_DIRECT. Such writes run in order on one worker. They are quick, but
	// may wait for the device: for the file's lock, a page that must be read, or the limit on dirty pages.
	Buffered bool

	Path  string
	Path2 string

	// Done runs on the goroutine that drives the disk (inside Wait or Poll), once per Submit. Set it once, not per
	// operation: a bound method value allocates.
	Done func(*Op)
	// Tag is for the owner's use. The backend does not touch it.
	Tag uint64

	// N is the number of bytes read or written.
	N int
	// Err is nil or an *OpError, which unwraps to the errno.
	Err error
	// Direct reports, after Open, whether O_DIRECT is in effect.
	Direct bool
	// Names is the result of ReadDir.
	Names []string

	// Only the ring uses the remaining fields. transferredBytes counts the bytes moved so far, and retries the
	// interrupted attempts. next links the list that the operation is in. inFlight is set from Submit until Done.
	transferredBytes int
	retries          int
	next             *Op
	inFlight         bool
}

func (op *Op) isBufferedWrite() bool { return op.Buffered && op.Kind == Write }
