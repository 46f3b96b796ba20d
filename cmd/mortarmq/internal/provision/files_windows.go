package provision

import (
	"io/fs"
	"os"
)

// copyOwner does nothing: a new file inherits its directory's permissions.
func copyOwner(*os.File, fs.FileInfo) error { return nil }
