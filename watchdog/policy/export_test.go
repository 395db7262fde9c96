package policy

// The tests are in package policy_test, because their fixtures in policytest import this package.

const (
	BegunBytes         = begunBytes
	AtPlanAndPreflight = first
)

var (
	GuardTable = guardTable
	Systemic   = systemic
	Unlinked   = unlinked
)
