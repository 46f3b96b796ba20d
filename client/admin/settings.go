package admin

import (
	"encoding/json"
	"fmt"
	"math"
	"time"
)

// Setting names a setting whose default an update restores. Its value is the setting's key in JSON.
type Setting string

// encodeForCreate returns the settings as JSON. It returns nil if none is set, so that the broker accepts an existing
// topic or group as it is.
func encodeForCreate(settings json.Marshaler) ([]byte, error) {
	text, err := settings.MarshalJSON()
	if string(text) == "{}" {
		return nil, err
	}
	return text, err
}

// encodePatch returns the JSON object of an update, in which null restores a default.
func encodePatch(settings json.Marshaler, reset []Setting) ([]byte, error) {
	text, err := settings.MarshalJSON()
	if err != nil {
		return nil, err
	}
	var patch map[Setting]json.RawMessage
	if err := json.Unmarshal(text, &patch); err != nil {
		return nil, err
	}
	for _, name := range reset {
		if patch[name] != nil {
			return nil, fmt.Errorf("%s is both set and reset: choose one", name)
		}
		patch[name] = nil
	}
	return json.Marshal(patch)
}

// millis is a duration that is encoded in JSON as a whole number of milliseconds.
type millis time.Duration

// MarshalJSON rounds away from zero, because 0 means no limit for many settings.
func (m millis) MarshalJSON() ([]byte, error) {
	ms := time.Duration(m).Milliseconds()
	switch rest := time.Duration(m) % time.Millisecond; {
	case rest > 0:
		ms++
	case rest < 0:
		ms--
	}
	return json.Marshal(ms)
}

// UnmarshalJSON caps the value, because Kafka clients write "never" as the largest integer.
func (m *millis) UnmarshalJSON(text []byte) error {
	const most = math.MaxInt64 / int64(time.Millisecond)
	var ms int64
	if err := json.Unmarshal(text, &ms); err != nil {
		return err
	}
	*m = millis(time.Duration(min(max(ms, -most), most)) * time.Millisecond)
	return nil
}
