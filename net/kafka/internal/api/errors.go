package api

// Kafka's error codes, as far as the listener uses them.
const (
	ErrUnknownServerError                 int16 = -1
	ErrOffsetOutOfRange                   int16 = 1
	ErrCorruptMessage                     int16 = 2
	ErrUnknownTopicOrPartition            int16 = 3
	ErrLeaderNotAvailable                 int16 = 5
	ErrNotLeaderOrFollower                int16 = 6
	ErrRequestTimedOut                    int16 = 7
	ErrMessageTooLarge                    int16 = 10
	ErrCoordinatorNotAvailable            int16 = 15
	ErrNotCoordinator                     int16 = 16
	ErrInvalidTopic                       int16 = 17
	ErrNotEnoughReplicas                  int16 = 19
	ErrInvalidRequiredAcks                int16 = 21
	ErrTopicAuthorizationFailed           int16 = 29
	ErrGroupAuthorizationFailed           int16 = 30
	ErrClusterAuthorizationFailed         int16 = 31
	ErrInvalidTimestamp                   int16 = 32
	ErrUnsupportedSaslMechanism           int16 = 33
	ErrIllegalSaslState                   int16 = 34
	ErrUnsupportedVersion                 int16 = 35
	ErrTopicAlreadyExists                 int16 = 36
	ErrInvalidPartitions                  int16 = 37
	ErrInvalidReplicationFactor           int16 = 38
	ErrInvalidConfig                      int16 = 40
	ErrNotController                      int16 = 41
	ErrInvalidRequest                     int16 = 42
	ErrPolicyViolation                    int16 = 44
	ErrOutOfOrderSequenceNumber           int16 = 45
	ErrInvalidProducerEpoch               int16 = 47
	ErrTransactionalIDAuthorizationFailed int16 = 53
	ErrSecurityDisabled                   int16 = 54
	ErrKafkaStorageError                  int16 = 56
	ErrSaslAuthenticationFailed           int16 = 58
	ErrFetchSessionIDNotFound             int16 = 70
	ErrInvalidFetchSessionEpoch           int16 = 71
	ErrFencedLeaderEpoch                  int16 = 74
	ErrUnknownLeaderEpoch                 int16 = 75
	ErrInvalidRecord                      int16 = 87
	ErrUnknownTopicID                     int16 = 100
	ErrFetchSessionTopicIDError           int16 = 106
	ErrTransactionAbortable               int16 = 120
)
