package docs

//go:generate go test ../internal/app ../internal/health/monitor ../test/reference -run ^TestReference -update-reference
//go:generate go test ../test/manual -run ^TestGuide -update-guide
