package backup

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

const ioBufferBytes = 256 << 10

var errNotRegular = errors.New("it is not a regular file")

// Backup is an open backup directory with a valid manifest. Its files are checked as they are read.
type Backup struct {
	Manifest
	// Digest is the SHA-256 of the manifest. Every run has a different one.
	Digest [sha256.Size]byte

	root *os.Root
}

// Open reads the manifest of the backup in dir. An error about its content matches ErrNotBackup, ErrIncomplete or ErrDamaged.
func Open(dir string) (*Backup, error) {
	root, err := os.OpenRoot(dir)
	if errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("opening the backup: %w: only its owner can read it", err)
	} else if err != nil {
		return nil, fmt.Errorf("opening the backup: %w: name the directory that \"mortarmq backup\" has written", err)
	}
	b := &Backup{root: root}
	if err := b.load(); err != nil {
		_ = root.Close()
		return nil, err
	}
	return b, nil
}

// Close releases the directory.
func (b *Backup) Close() error { return b.root.Close() }

func (b *Backup) load() error {
	info, err := b.root.Lstat(manifestName)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if _, err := b.root.Lstat(lockName); err != nil {
			return fmt.Errorf("%w: %q has no %s", ErrNotBackup, b.root.Name(), manifestName)
		}
		return fmt.Errorf("%w: %q has no %s, because its first run was interrupted or is still going on: run \"mortarmq backup\" again",
			ErrIncomplete, b.root.Name(), manifestName)
	case err != nil:
		return fmt.Errorf("opening the backup in %q: %w", b.root.Name(), err)
	case !info.Mode().IsRegular():
		return b.damaged(manifestName, errNotRegular)
	case info.Size() > MaxManifestBytes:
		return b.damaged(manifestName, fmt.Errorf("it has %d bytes; the limit is %d", info.Size(), MaxManifestBytes))
	}
	data, err := b.root.ReadFile(manifestName) // not by size: a backup run may replace it at any time
	if err != nil {
		return fmt.Errorf("reading the backup in %q: %w", b.root.Name(), err)
	}
	b.Manifest, b.Digest, err = decodeManifest(data)
	switch {
	case errors.Is(err, errFormat):
		return fmt.Errorf("%q: %w", b.root.Name(), err)
	case err != nil:
		return b.damaged(manifestName, err)
	}
	return nil
}

func (b *Backup) damaged(name string, cause error) error {
	return fmt.Errorf("%w: %q: %w", ErrDamaged, filepath.Join(b.root.Name(), name), cause)
}

// missing explains a missing file. Readers take no lock, so a backup run may have replaced the manifest and removed the file.
func (b *Backup) missing(name string) error {
	if now := (Backup{root: b.root}); now.load() == nil && now.Digest != b.Digest {
		return fmt.Errorf("%w: a backup run has updated %q", ErrChanged, b.root.Name())
	}
	return b.damaged(name, errors.New("the file is missing"))
}

// open opens a regular file of the given size. It looks before it opens, because opening a named pipe would block.
func (b *Backup) open(name string, size int64) (*os.File, error) {
	info, err := b.root.Lstat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, b.missing(name)
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("reading the backup in %q: %w", b.root.Name(), err)
	case err != nil:
		return nil, b.damaged(name, err)
	case !info.Mode().IsRegular():
		return nil, b.damaged(name, errNotRegular)
	case info.Size() != size:
		return nil, b.damaged(name, fmt.Errorf("it has %d bytes, expected %d", info.Size(), size))
	}
	f, err := b.root.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, b.missing(name)
	} else if err != nil {
		return nil, fmt.Errorf("reading the backup in %q: %w", b.root.Name(), err)
	}
	return f, nil
}

func (b *Backup) readFile(name string, size int64) ([]byte, error) {
	f, err := b.open(name, size)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data := make([]byte, size)
	if _, err := io.ReadFull(f, data); err != nil {
		return nil, b.damaged(name, err)
	}
	return data, nil
}

// ReadBlob returns a snapshot of the manifest after verifying it.
func (b *Backup) ReadBlob(blob Blob) ([]byte, error) {
	data, err := b.readFile(blob.path(), blob.Size)
	if err == nil && BlobOf(data) != blob {
		return nil, b.damaged(blob.path(), errChecksum)
	}
	return data, err
}

// Records calls each for every record of a file, after checking its CRC and sequence. The record is borrowed. The file's SHA-256 is checked
// last, so the caller must discard what it got if there is an error.
func (b *Backup) Records(ctx context.Context, p *Partition, f File, each func(record []byte) error) error {
	return b.scan(ctx, p, f, func(r record) error { return each(r.data) })
}

func (b *Backup) scan(ctx context.Context, p *Partition, f File, each func(record) error) error {
	name := p.path(f)
	file, err := b.open(name, f.Size)
	if err != nil {
		return fmt.Errorf("%w (%v)", err, p)
	}
	defer file.Close()
	damaged := func(cause error) error { return fmt.Errorf("%w (%v)", b.damaged(name, cause), p) }
	sum := sha256.New()
	in := bufio.NewReaderSize(io.TeeReader(file, sum), int(min(f.Size, ioBufferBytes)))
	r := record{next: f.First}
	for offset := int64(0); offset < f.Size; offset += int64(len(r.data)) {
		if err := ctx.Err(); err != nil {
			return err
		}
		want := r.next
		if r, err = readRecord(in, r.data); err == nil && (r.first != want || r.next > f.Next) {
			err = fmt.Errorf("a record covers the sequences %d to %d, expected one from %d", r.first, r.next-1, want)
		}
		if err != nil {
			return damaged(fmt.Errorf("offset %d: %w", offset, err))
		}
		if err := each(r); err != nil {
			return err
		}
	}
	switch {
	case hex.EncodeToString(sum.Sum(nil)) != f.SHA256:
		return damaged(errChecksum)
	case r.next != f.Next || r.first != f.LastRecord || r.crc != f.LastCRC:
		return damaged(errors.New("its last record is not the one in the manifest"))
	}
	return nil
}

// readRecord reads the next record into buf, which it may replace.
func readRecord(in *bufio.Reader, buf []byte) (record, error) {
	head, err := in.Peek(crcAt)
	if err != nil && !errors.Is(err, io.EOF) {
		return record{}, err
	}
	n, err := recordLen(head)
	if err != nil {
		return record{}, err
	}
	buf = slices.Grow(buf[:0], n)[:n]
	if n, err = io.ReadFull(in, buf); err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
		return record{}, err
	}
	return parseRecord(buf[:n])
}

// Verify reads every file and returns the first problem. progress, which may be nil, is called with the bytes read since its last call.
func (b *Backup) Verify(ctx context.Context, progress func(bytes int64)) error {
	if progress == nil {
		progress = func(int64) {}
	}
	for _, blob := range b.Snapshots() {
		if _, err := b.ReadBlob(blob); err != nil {
			return err
		}
		progress(blob.Size)
	}
	for i := range b.Partitions {
		p := &b.Partitions[i]
		for _, f := range p.Files {
			if err := b.scan(ctx, p, f, func(record) error { return nil }); err != nil {
				return err
			}
			progress(f.Size)
		}
	}
	return nil
}
