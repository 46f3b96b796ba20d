package config

import (
	"encoding/json"
	"strconv"
)

// AutoBool is a setting that is true, false or Auto.
type AutoBool string

// The explicit values of an AutoBool.
const (
	True  AutoBool = "true"
	False AutoBool = "false"
)

// parse reads the value of a flag or a variable.
func (b *AutoBool) parse(text string) error {
	if keyword(text) == Auto {
		*b = Auto
		return nil
	}
	v, err := strconv.ParseBool(text)
	if err == nil {
		*b = AutoBool(strconv.FormatBool(v))
	}
	return err
}

// UnmarshalJSON accepts a boolean, or a string as in a flag.
func (b *AutoBool) UnmarshalJSON(raw []byte) error {
	var text string
	if json.Unmarshal(raw, &text) == nil {
		return b.parse(text)
	}
	var v bool
	if err := json.Unmarshal(raw, &v); err != nil {
		return err
	}
	return b.parse(strconv.FormatBool(v))
}
