package provision

import (
	"io/fs"
	"os"
)

// copyOwner does nothing: a new file inherits its directory's permissions.
func copyOwner(*os.File, fs.FileInfo) error { return nil }

// syncDir does nothing: Windows cannot flush a directory.
func syncDir(string) error { return nil }
