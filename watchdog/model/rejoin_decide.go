package model

// MethodRewind is the method of a rebuild that copied nothing, but took back what only this
// node had.
const MethodRewind = "rewind"
