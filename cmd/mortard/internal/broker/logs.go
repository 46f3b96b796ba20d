package broker

import (
	"fmt"
	"time"
)

// outputTimeout is how long the broker waits for whoever reads its log, its ready line or its notifications.
const outputTimeout = time.Second

// writeOrDetach waits for write for at most outputTimeout. After that it continues in the background, so a reader that
// resumes still gets the data.
func writeOrDetach(write func() error) error {
	done := make(chan error, 1)
	go func() { done <- write() }()
	select {
	case err := <-done:
		return err
	case <-time.After(outputTimeout):
		return fmt.Errorf("the write has been blocked for %v and continues in the background", outputTimeout)
	}
}
