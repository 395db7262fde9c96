package policytest

// Fixed returns a getter for a setting that never changes.
func Fixed[T any](v T) func() T { return func() T { return v } }
