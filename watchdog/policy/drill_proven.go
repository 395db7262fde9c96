package policy

// drillRequiredReason says what a drill has to show before anything is done by itself that copies
// data or takes them back; empty for nothing.
func (in Input) drillRequiredReason() string {
	what, waits := in.Facts.VerifiedSeries.UnverifiedReason(&in.Facts.Self)
	if !waits || in.Manual || in.Drill || in.Wiped != nil {
		return ""
	}
	return what
}
