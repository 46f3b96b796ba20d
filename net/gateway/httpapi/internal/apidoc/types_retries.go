package apidoc

var retryTypes = map[string]goType{
	"httpapi.runningPage":    {about: "A page of the messages that consumers have"},
	"httpapi.runningMessage": {about: "A message that is delivered and awaits acknowledgement"},
	"msgjson.Running": {fields: fields{
		"partition":   partition,
		"sequence":    doc("The message's position in the partition, from 1"),
		"lease_until": timestamp,
	}},
	"httpapi.delayedPage": {about: "A page of the messages that are not due yet"},
	"msgjson.Delayed": {"A message that a group will get when its delay ends", fields{
		"partition": partition,
		"sequence":  doc("The message's position in the partition, from 1"),
		"due_at":    timestamp,
	}},
	"httpapi.retryPage": {about: "A page of the messages that wait for a retry"},
	"msgjson.Retry": {"A message that has failed and waits for its next attempt", fields{
		"partition": partition,
		"sequence":  doc("The message's position in the partition, from 1"),
		"due_at":    timestamp,
	}},
	"httpapi.RetryRequest":      {about: "Which messages to retry"},
	"httpapi.deadLetterRequest": {about: "Which messages to dead-letter"},
	"httpapi.intervention":      {about: "The change is durable, unless this was a dry run"},
}

// wholeExamples are for the types whose fields exclude each other, so that examples of the fields make no valid body.
var wholeExamples = map[string]object{
	"httpapi.RetryRequest":      {"all": true},
	"httpapi.deadLetterRequest": {"all": true},
	"httpapi.cancelRequest":     {"id": "welcome-7"},
}
