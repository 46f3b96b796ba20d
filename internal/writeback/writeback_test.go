package writeback

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestWriter_WritesBackInPieces(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "file"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	w, pieces := NewWriter(f), 0
	w.start = func(file *os.File) error {
		pieces++
		return start(file)
	}
	for _, size := range []int{1, 4*pieceBytes - 1} {
		if n, err := w.Write(make([]byte, size)); n != size || err != nil {
			t.Fatalf("wrote %d of %d bytes: %v", n, size, err)
		}
	}
	if pieces != 4 {
		t.Errorf("%d pieces were written back, want 4", pieces)
	}
	errDisk := errors.New("the disk has failed")
	w.start = func(*os.File) error { return errDisk }
	if _, err := w.Write(make([]byte, pieceBytes)); !errors.Is(err, errDisk) {
		t.Errorf("a failed writeback returned %v", err)
	}
}
