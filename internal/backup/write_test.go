package backup

import (
	"errors"
	"os"
	"testing"
)

func TestNewFile_IsWrittenBackInPieces(t *testing.T) {
	d, err := openDirectory(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer d.close()
	f, err := d.create(".")
	if err != nil {
		t.Fatal(err)
	}
	defer f.discard()
	pieces := 0
	d.startWriteback = func(file *os.File) error {
		pieces++
		return startWriteback(file)
	}
	if err := f.write(make([]byte, 4*writebackBytes)); err != nil || pieces != 4 {
		t.Errorf("%d pieces were written back, want 4: %v", pieces, err)
	}
	errDisk := errors.New("the disk has failed")
	d.startWriteback = func(*os.File) error { return errDisk }
	if err := f.write(make([]byte, writebackBytes)); !errors.Is(err, errDisk) {
		t.Errorf("a failed writeback returned %v", err)
	}
}
