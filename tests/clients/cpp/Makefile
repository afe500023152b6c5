# Builds the adapter and the tour into OUT.
CXXFLAGS ?= -O0 -Wall -Wextra -Werror
include ../../../cpp/pinion.mk
VPATH = ../../../examples/cpp

all: $(OUT)/adapter $(OUT)/tour

$(OUT)/%.o: %.cpp $(PINION_HEADERS) $(OUT)/all.h.gch
	$(COMPILE) -include $(OUT)/all.h -c $< -o $@

$(OUT)/%: $(OUT)/%.o $(OUT)/schemas.o
	$(COMPILE) $^ -o $@ $(LDFLAGS) $(LDLIBS)

.PHONY: all
.SECONDARY:
