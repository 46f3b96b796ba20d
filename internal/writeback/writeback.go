// Package writeback sends a large file to the disk while it is being written. Its flush then has little left to do,
// and does not hold up a broker on the same disk.
package writeback

import "os"

// pieceBytes is how much of a file goes to the disk at a time.
const pieceBytes = 512 << 10

// Writer appends to a file. It has no buffer, and makes nothing durable.
type Writer struct {
	file *os.File
	// unsent is the number of bytes written since writeback last started.
	unsent int
	// start is the function of that name, except in tests.
	start func(*os.File) error
}

// NewWriter returns a Writer for f.
func NewWriter(f *os.File) *Writer { return &Writer{file: f, start: start} }

// Write implements io.Writer.
func (w *Writer) Write(b []byte) (written int, err error) {
	for written < len(b) && err == nil {
		var n int
		n, err = w.file.Write(b[written:min(len(b), written+pieceBytes-w.unsent)])
		written += n
		w.unsent += n
		if err == nil && w.unsent == pieceBytes {
			w.unsent = 0
			err = w.start(w.file)
		}
	}
	return written, err
}
