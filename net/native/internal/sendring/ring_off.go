//go:build !uring

package sendring

import "errors"

var errNotBuilt = errors.New("this program was built without the uring tag")

// Ring is unavailable in this build.
type Ring struct{}

// New fails.
func New() (*Ring, error) { return nil, errNotBuilt }

// Send fails.
func (*Ring) Send([]Send) error { return errNotBuilt }

// Close does nothing.
func (*Ring) Close() {}
