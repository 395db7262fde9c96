package policytest

// fixed is a setting that does not change.
func Fixed[T any](v T) func() T { return func() T { return v } }
