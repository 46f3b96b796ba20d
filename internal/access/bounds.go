package access

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/protocol"
)

// maxLoggedBounds is how many bounds of one purge the audit log lists.
const maxLoggedBounds = 32

// DescribeBounds returns the Change.Detail of a bounded purge, such as "before=0:101,3:end".
func DescribeBounds(bounds []protocol.PurgeBound) string {
	var words []string
	for _, b := range bounds[:min(len(bounds), maxLoggedBounds)] {
		before := strconv.FormatUint(b.Before, 10)
		if b.Before == protocol.PurgeAll {
			before = "end"
		}
		words = append(words, fmt.Sprintf("%d:%s", b.Partition, before))
	}
	if more := len(bounds) - len(words); more > 0 {
		words = append(words, fmt.Sprintf("+%d", more))
	}
	return "before=" + strings.Join(words, ",")
}
