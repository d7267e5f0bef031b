{application, backlot_federation,
 [{description, "Federation for a link"}, {vsn, "1"}, {modules, [backlot_federation]},
  {applications, [kernel, stdlib, rabbit, rabbitmq_federation]}]}.
