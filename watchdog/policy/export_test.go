package policy

// The tests are in package policy_test, because their fixtures in policytest import this package.

const (
	BegunBytes         = cloneStartedBytes
	AtPlanAndPreflight = atStart
)

var (
	GuardTable = guardTable
	Systemic   = systemicPeers
	Unlinked   = replaceLinks
)
