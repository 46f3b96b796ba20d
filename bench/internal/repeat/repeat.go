// Package repeat calls a function periodically while another runs.
package repeat

import (
	"errors"
	"time"

	"golang.org/x/sync/errgroup"
)

// During calls fn, and meanwhile calls repeated after each interval until that fails.
func During(interval time.Duration, repeated, fn func() error) error {
	ticker, ended := time.NewTicker(interval), make(chan struct{})
	defer ticker.Stop()
	var background errgroup.Group
	background.Go(func() error {
		for {
			select {
			case <-ended:
				return nil
			case <-ticker.C:
				if err := repeated(); err != nil {
					return err
				}
			}
		}
	})
	err := fn()
	close(ended)
	return errors.Join(err, background.Wait())
}
