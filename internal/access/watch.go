package access

import (
	"bytes"
	"context"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/textio"
)

const (
	pollInterval    = time.Second
	summaryInterval = 10 * time.Second
	// remindInterval is how often the same reload error is logged again.
	remindInterval = 5 * time.Minute
)

// Run reloads the auth file at path, unless that is empty, refreshes the issuers' keys, and logs summaries of dropped
// audit records, until the context ends.
func (c *Controller) Run(ctx context.Context, path string) {
	var refreshing sync.WaitGroup
	defer refreshing.Wait()
	refreshing.Go(func() { c.refreshKeys(ctx) })
	summary := time.NewTicker(summaryInterval)
	defer summary.Stop()
	var poll <-chan time.Time
	if path != "" {
		ticker := time.NewTicker(pollInterval)
		defer ticker.Stop()
		poll = ticker.C
	}
	w := watcher{c: c, path: path}
	for {
		select {
		case <-poll:
			w.poll()
		case <-summary.C:
			c.summarize()
		case <-ctx.Done():
			c.summarize()
			return
		}
	}
}

// watcher compares the file's content, not its modification time. That also catches a swapped symbolic link, as Kubernetes uses, a restored
// backup, and two writes within one clock tick.
type watcher struct {
	c    *Controller
	path string

	text     []byte // last read; nil after a read error
	err      error  // of reading or parsing it
	logged   string
	loggedAt time.Duration
}

func (w *watcher) poll() {
	switch text, err := textio.ReadFile(w.path); {
	case err != nil:
		w.text, w.err = nil, err
	case w.text == nil || !bytes.Equal(text, w.text):
		var rules *Rules
		w.text = text
		rules, w.err = parse(text, w.path+": ")
		if w.err == nil {
			w.apply(rules)
		}
	}
	w.c.fileBroken.Store(w.err != nil)
	if now := w.c.now(); w.err != nil && (w.err.Error() != w.logged || now-w.loggedAt >= remindInterval) {
		w.logged, w.loggedAt = w.err.Error(), now
		w.c.log.Error("auth file reload failed; keeping the previous rules", logevent.AccessReloadFailed.Attr(), "error", w.err)
	}
}

// apply installs rules if they differ from the current ones, and logs that or the end of an error.
func (w *watcher) apply(rules *Rules) {
	var added, changed []string
	removed := maps.Clone(w.c.current.Load().byName)
	for _, u := range rules.Users {
		if was := removed[u.Name]; was == nil {
			added = append(added, u.Name)
		} else if !reflect.DeepEqual(was.User, u) {
			changed = append(changed, u.Name)
		}
		delete(removed, u.Name)
	}
	if !reflect.DeepEqual(w.c.current.Load().source, rules) { // issuers and the order of users count too
		w.c.Update(rules)
	} else if w.logged == "" {
		return
	}
	w.logged = ""
	w.c.log.Info("auth file reloaded", logevent.AccessReloaded.Attr(), "auth_file", w.path, "users", len(rules.Users),
		optional("added", strings.Join(added, ","), maxDetail), optional("changed", strings.Join(changed, ","), maxDetail),
		optional("removed", strings.Join(slices.Sorted(maps.Keys(removed)), ","), maxDetail))
}
