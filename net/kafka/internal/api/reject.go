package api

import (
	"bytes"
	"reflect"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// These limit the size of a response that ErrorResponse builds: how many entries it has, and how many of them carry the
// error message. Clients treat an entry that is missing from a response as failed.
const (
	maxErrorResponseEntries = 1 << 17
	maxEntriesWithMessage   = 2048
)

// ErrorResponse builds the response to a request of any type, with the error code set on the whole request and on each
// of its topics, partitions or other entries. It returns nil if the response has no field for an error, because the
// client would read such a response as a success.
func ErrorResponse(req kmsg.Request, code int16, message string) kmsg.Response {
	asked := reflect.ValueOf(req).Elem()
	if moves, ok := req.(*kmsg.AlterReplicaLogDirsRequest); ok { // its response is not grouped by directory
		var all kmsg.AlterReplicaLogDirsRequestDir
		for _, dir := range moves.Dirs {
			all.Topics = append(all.Topics, dir.Topics...)
		}
		asked = reflect.ValueOf(all)
	}
	build := func(code int16) kmsg.Response {
		resp := req.ResponseKind()
		r := errorResponseFiller{code: code, message: &message}
		r.fill(reflect.ValueOf(resp).Elem(), asked)
		return resp
	}
	resp := build(code)
	if bytes.Equal(resp.AppendTo(nil), build(0).AppendTo(nil)) {
		return nil
	}
	return resp
}

// errorResponseFiller fills in an error response by reflection. It relies on kmsg's naming: the fields that identify an
// entry have the same names in the request and in the response.
type errorResponseFiller struct {
	code       int16
	message    *string
	entryCount int
}

// fill writes an error result into the response struct out. The parameter asked is the matching part of the request:
// either a struct, or a name or number from one of the request's lists.
func (r *errorResponseFiller) fill(out, asked reflect.Value) {
	if d, ok := out.Addr().Interface().(interface{ Default() }); ok {
		d.Default()
	}
	named := false
	for i := range out.NumField() {
		switch name, field := out.Type().Field(i).Name, out.Field(i); {
		case name == "ErrorCode":
			field.SetInt(int64(r.code))
		case name == "ErrorMessage":
			if r.entryCount <= maxEntriesWithMessage {
				copyScalar(field, reflect.ValueOf(r.message))
			}
		case asked.Kind() != reflect.Struct:
			named = named || copyScalar(field, asked)
		case field.Kind() == reflect.Slice && field.Type().Elem().Kind() == reflect.Struct:
			r.fillList(field, matchingRequestList(asked, name, field.Type().Elem()))
		default:
			copyScalar(field, asked.FieldByName(name))
		}
	}
}

func (r *errorResponseFiller) fillList(out, asked reflect.Value) {
	if asked.Kind() != reflect.Slice {
		return
	}
	for i := 0; i < asked.Len() && r.entryCount < maxErrorResponseEntries; i++ {
		r.entryCount++
		out.Set(reflect.Append(out, reflect.Zero(out.Type().Elem())))
		r.fill(out.Index(i), asked.Index(i))
	}
}

// matchingRequestList finds the request's list that corresponds to a list in the response. asked is the request struct;
// name and entry are the name and element type of the response's list. It prefers a list of the same name. Otherwise,
// if the response's entries have an error code, it returns the request's first list that is not empty.
func matchingRequestList(asked reflect.Value, name string, entry reflect.Type) reflect.Value {
	hasEntries := func(v reflect.Value) bool {
		return v.Kind() == reflect.Slice && v.Len() > 0 && v.Type().Elem().Kind() != reflect.Uint8
	}
	if same := asked.FieldByName(name); hasEntries(same) {
		return same
	}
	if _, isResult := entry.FieldByName("ErrorCode"); isResult {
		for i := range asked.NumField() {
			if hasEntries(asked.Field(i)) {
				return asked.Field(i)
			}
		}
	}
	return reflect.Value{}
}

// copyScalar copies a name, id or number, and reports whether the types allowed the copy. Both arguments may be
// pointers.
func copyScalar(to, from reflect.Value) bool {
	from = reflect.Indirect(from)
	switch {
	case !from.IsValid() || from.Kind() == reflect.Slice || from.Kind() == reflect.Struct:
		return false
	case to.Type() == from.Type():
		to.Set(from)
	case to.Type() == reflect.PointerTo(from.Type()):
		to.Set(reflect.New(from.Type()))
		to.Elem().Set(from)
	default:
		return false
	}
	return true
}
