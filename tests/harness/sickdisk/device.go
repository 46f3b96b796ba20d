package sickdisk

import (
	"context"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// faults is what is wrong with a device. It is an alias because net/rpc rejects unexported named types.
type faults = struct {
	Delay time.Duration
	Hung  bool
}

// device is the FUSE file behind the loop device. It passes requests to the image when its faults allow.
type device struct {
	fs.Inode
	image int

	mu      sync.Mutex
	faults  faults
	changed chan struct{} // closed and replaced when faults is set
	retired bool
	stats   Stats
}

var _ interface {
	fs.NodeGetattrer
	fs.NodeOpener
	fs.NodeReader
	fs.NodeWriter
	fs.NodeAllocater
	fs.NodeFsyncer
} = (*device)(nil)

func newDevice(image int) *device { return &device{image: image, changed: make(chan struct{})} }

// export mounts a file system whose only file is d.
func (d *device) export(dir string) error {
	top := new(fs.Inode)
	tree := fs.NewNodeFS(top, &fs.Options{OnAdd: func(ctx context.Context) {
		top.AddChild(imageName, top.NewPersistentInode(ctx, d, fs.StableAttr{}), false)
	}})
	// fs.Mount would also open a file in the mount, which the serving process must never do.
	server, err := fuse.NewServer(tree, dir, &fuse.MountOptions{
		Name: "sickdisk", DirectMountStrict: true, DisableXAttrs: true, DisableSplice: true, MaxWrite: 1 << 20,
	})
	if err == nil {
		go server.Serve()
	}
	return err
}

func (d *device) inject(f faults) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.retired {
		f = faults{}
	}
	close(d.changed)
	d.faults, d.changed = f, make(chan struct{})
}

// retire heals the device permanently, in case a dead test's last request is still on its way.
func (d *device) retire() {
	d.mu.Lock()
	d.retired = true
	d.mu.Unlock()
	d.inject(faults{})
}

func (d *device) counters() Stats {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.stats
}

// holdWhileHung returns when the device is not hung.
func (d *device) holdWhileHung() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.faults.Hung {
		d.stats.Held++
	}
	for d.faults.Hung {
		d.awaitChange(nil)
	}
}

// delayFlush counts a flush, and returns when it has taken as long as the current delay.
func (d *device) delayFlush() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stats.Flushes++
	if d.faults.Delay > 0 {
		d.stats.Delayed++
	}
	for start := time.Now(); time.Since(start) < d.faults.Delay; {
		d.awaitChange(time.After(d.faults.Delay - time.Since(start)))
	}
}

// awaitChange releases d.mu until the faults change or the timeout fires.
func (d *device) awaitChange(timeout <-chan time.Time) {
	changed := d.changed
	d.mu.Unlock()
	defer d.mu.Lock()
	select {
	case <-changed:
	case <-timeout:
	}
}

func (d *device) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	var st unix.Stat_t
	err := unix.Fstat(d.image, &st)
	out.Mode, out.Nlink, out.Size = 0o600, 1, uint64(st.Size)
	return fs.ToErrno(err)
}

// Open turns the page cache off, so that every request of the loop device arrives here.
func (d *device) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO, 0
}

func (d *device) Read(_ context.Context, _ fs.FileHandle, buf []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	d.holdWhileHung()
	return fuse.ReadResultFd(uintptr(d.image), off, len(buf)), 0
}

func (d *device) Write(_ context.Context, _ fs.FileHandle, data []byte, off int64) (uint32, syscall.Errno) {
	d.holdWhileHung()
	n, err := unix.Pwrite(d.image, data, off)
	return uint32(max(n, 0)), fs.ToErrno(err)
}

// Allocate gets the loop device's requests to discard or zero blocks.
func (d *device) Allocate(_ context.Context, _ fs.FileHandle, off, size uint64, _ uint32) syscall.Errno {
	d.holdWhileHung()
	const punch = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE
	return fs.ToErrno(unix.Fallocate(d.image, punch, int64(off), int64(size)))
}

func (d *device) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	d.delayFlush()
	d.holdWhileHung()
	return 0
}
