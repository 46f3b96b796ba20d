package httpapi

import (
	"encoding/json"
	"errors"
)

// dryRun is the dry_run field of a change that cannot be undone. It refuses null, which would otherwise count as false.
type dryRun bool

func (d *dryRun) UnmarshalJSON(text []byte) error {
	if string(text) == "null" {
		return errors.New("dry_run is null: use true or false")
	}
	return json.Unmarshal(text, (*bool)(d))
}
