# Builds BINARY from PROGRAM and the client in HEADERS. It runs in tests/clients/cpp, to share that
# build's flags and schemas. Released code cannot be changed for a new compiler's warnings.
include Makefile

$(BINARY): $(PROGRAM) $(shell find $(HEADERS) -name '*.h') $(OUT)/schemas.o
	$(filter-out -I$(PINION_CPP)include,$(COMPILE)) -w -I$(HEADERS) -include $(OUT)/all.h \
	  $< $(OUT)/schemas.o -o $@ $(LDFLAGS) $(LDLIBS)
