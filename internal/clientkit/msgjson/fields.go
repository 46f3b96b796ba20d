package msgjson

import (
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/internal/duetime"
	"github.com/mortarmq/mortarmq/internal/spelling"
)

var (
	inputFields = strings.Fields(`key key_base64 value value_base64 headers tag id produced_at delay_ms due_at
		null_value empty_key`)
	// outputFields describe a stored message or a dead letter where MortarMQ prints one.
	outputFields = strings.Fields(`topic topic_id partition sequence source_sequence attempt attempts time stored_at
		published ended producer_id producer_id_str producer_seq redriven reason state replica_group receipt error
		dead_letter by_operator cancelled truncated value_bytes`)
)

// DelayAdvice follows the name of an unknown field for which duetime.MeansDelay holds.
const DelayAdvice = `to delay a message, give it "delay_ms" or "due_at"`

// Advice says what to write instead of an unknown name.
func Advice(name string, known []string) string {
	const maxCompared = 64 // the cost of a suggestion grows with the name
	if likely := spelling.Suggest(name[:min(len(name), maxCompared)], known); likely != "" {
		return fmt.Sprintf("did you mean %q?", likely)
	}
	if len(known) == 0 {
		return "leave it out"
	}
	return "use " + strings.Join(known, ", ")
}

func unknownField(name string) error {
	advice := DelayAdvice
	if !duetime.MeansDelay(name) {
		advice = Advice(name, inputFields)
	}
	return fmt.Errorf("the field %.64q is unknown: %s", name, advice)
}
