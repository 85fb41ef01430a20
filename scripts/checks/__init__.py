"""The modules of scripts/check.

  builds, ctests, mutants, randomized, products   define the steps
  sections                                        lists all steps by section
  tiers                                           selects the steps of `make check`, the gate and `make check-long`
  passes                                          remembers which steps have passed, and with which inputs
  graph, report                                   run the steps, and print the results
  commands, tree                                  start programs, and read the files and the history of the clone
"""
