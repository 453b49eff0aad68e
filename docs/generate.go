package docs

//go:generate go test ../internal/app ../internal/health/monitor -run ^TestReference -update-reference
//go:generate go test ../test/manual -run ^TestGuide -update-guide
