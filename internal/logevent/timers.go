package logevent

// Events of the timer store.
var (
	TimerCopyFailed  = define("retention.timer_copy_failed", "Delayed messages could not be copied to the timer store, so they keep their segment and all later ones. The broker retries. The record names the cause, usually a full disk.")
	TimerParcelsLost = define("delivery.timer_parcels_lost", "The delivery ledger refers to a timer store that the metadata does not have, usually because files of different times were combined. Groups count those delayed messages as dropped. Restore a complete backup.")
)
