package model

import (
	"time"
)

// RepointRetryDelay is how long the next try waits after one that failed.
const RepointRetryDelay = 15 * time.Second
