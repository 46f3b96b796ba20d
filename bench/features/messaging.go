package features

func messagingCells() []Cell { return nil }
