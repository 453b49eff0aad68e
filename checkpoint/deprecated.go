package checkpoint

// Window is the former name of [Watermark].
//
// Deprecated: Use Watermark.
type Window = Watermark
