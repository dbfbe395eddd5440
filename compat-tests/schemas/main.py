"""Runs the judges of each format, and prints how often they agree with Katomic."""

import argparse
import sys
from random import Random

import avro_judge
import json_judge
import protobuf_judge
from verdicts import Tally

JUDGES = {"avro": avro_judge.judge, "protobuf": protobuf_judge.judge, "json": json_judge.judge}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pairs", type=int, default=10_000)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--formats", nargs="+", choices=JUDGES, default=list(JUDGES))
    args = parser.parse_args()
    failed = False
    for name in args.formats:
        print(f"{name}: {args.pairs} pairs, seed {args.seed}")
        tally = Tally()
        JUDGES[name](Random(args.seed), args.pairs, tally)
        for outcome, count in sorted(tally.counts.items()):
            print(f"{count:8} {outcome}")
        failed |= tally.failed or not tally.counts
    print("schemas: FAIL" if failed else "schemas: PASS")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
