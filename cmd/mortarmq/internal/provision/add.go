package provision

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/contexts"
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
	if err := c.checkFirstCluster(); err != nil {
		return expires, err
	}
	expires = ca.limit(now.Add(c.validFor))
	files, err := c.hostFiles(ca, now, expires)
	if err != nil {
		return expires, err
	}
	return expires, c.write(append(files, c.contextFile(c.addedContextsFile())))
}

func (c *cluster) addedContextsFile() string { return c.name + "." + contextsFile }

// checkFirstCluster requires the users, and keeps an import of the new context from replacing the first one.
func (c *cluster) checkFirstCluster() error {
	if _, err := os.Stat(filepath.Join(c.dir, usersFile)); err != nil {
		return exit.Usagef("%s must have the %s that cluster init wrote: %w", c.dir, usersFile, err)
	}
	first, err := contexts.Load(filepath.Join(c.dir, contextsFile))
	if err != nil {
		return exit.Usagef("%w", err)
	}
	if first.Find(c.name) != nil {
		return exit.Usagef("%q is the first cluster's name: choose another with --name", c.name)
	}
	return nil
}

func (c *cluster) checkUnused() error {
	for _, name := range slices.Concat(c.hosts, []string{c.addedContextsFile()}) {
		path := filepath.Join(c.dir, name)
		if _, err := os.Lstat(path); err == nil {
			return exit.Usagef("%s exists: a further cluster needs its own --hosts and --name", path)
		}
	}
	return nil
}
