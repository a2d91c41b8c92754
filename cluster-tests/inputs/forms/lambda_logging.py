"""A Lambda handler that logs like `logging` of `lambda.cjs`. SETUP is a statement that configures the root logger."""

import logging
import os

log = logging.getLogger()
exec(os.environ.get("SETUP", ""))


def handler(event, context):
    assert (context.identity.cognito_identity_id, context.tenant_id) == (None, None)
    log.debug("detail")
    log.info("paid %s", context.function_version)
    log.critical("failed", exc_info=ValueError("cause"))
    context.log(f"end of {context.aws_request_id}")
    return context.aws_request_id
