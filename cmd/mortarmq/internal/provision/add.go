package provision

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

// add writes the files of a further cluster beside those of the first, and returns when the nodes' certificates expire.
// The clusters share the CA and the users, so that one set of credentials works on all of them.
func (c *cluster) add(now time.Time) (expires time.Time, err error) {
	if err := cmp.Or(c.checkDescription(), c.checkUnused()); err != nil {
		return expires, err
	}
	ca, err := loadAuthority(c.dir, now)
	if err != nil {
		return expires, exit.Usagef("%w", err)
	}
	expires = ca.limit(now.Add(c.validFor))
	files, err := c.hostFiles(ca, now, expires)
	if err != nil {
		return expires, err
	}
	return expires, c.write(append(files, c.contextFile(c.addedContextsFile())))
}

func (c *cluster) addedContextsFile() string { return c.name + "." + contextsFile }

func (c *cluster) checkUnused() error {
	for _, name := range slices.Concat(c.hosts, []string{c.addedContextsFile()}) {
		path := filepath.Join(c.dir, name)
		if _, err := os.Lstat(path); err == nil {
			return exit.Usagef("%s exists: a further cluster needs its own --hosts and --name", path)
		}
	}
	return nil
}
