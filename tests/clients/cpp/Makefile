# Builds the adapter, the tour and the cases of cpp/tests into OUT.
CXXFLAGS ?= -O0 -Wall -Wextra -Werror
include ../../../cpp/pinion.mk
VPATH = ../../../examples/cpp ../../../cpp/tests

all: $(OUT)/adapter $(OUT)/cases $(OUT)/tour

$(OUT)/%.o: %.cpp $(PINION_HEADERS) $(OUT)/all.h.gch
	$(COMPILE) -include $(OUT)/all.h -c $< -o $@

$(OUT)/cases.o: $(wildcard ../../../cpp/tests/*.h)

$(OUT)/%: $(OUT)/%.o $(OUT)/schemas.o
	$(COMPILE) $^ -o $@ $(LDFLAGS) $(LDLIBS)

# The adapter includes all headers. `make lint LINTED=FILE` checks another program.
LINTED = adapter.cpp
lint: $(OUT)/all.h.gch
	clang-tidy --quiet --config-file=$(PINION_CPP).clang-tidy $(LINTED) -- \
	  $(filter-out $(CXX),$(COMPILE)) -I../../../examples/cpp

.PHONY: all lint
.SECONDARY:
